package redis

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A setBatch holds consecutive SETs of one connection that will be applied as one
// update.
type setBatch struct {
	steps    []client.Change
	bytes    int
	deferred uint64 // number of deferSet calls so far
}

const (
	// maxBatchChanges limits the changes in one update.
	maxBatchChanges = 512
	// maxBatchBytes limits their size, well within client.MaxUpdateBytes.
	maxBatchBytes = client.MaxUpdateBytes / 2
)

// deferSet adds a SET to the batch. It executes the SET immediately if it is large or
// invalid.
func (c *conn) deferSet(key string, value []byte, ttl time.Duration) {
	c.sets.deferred++
	size := 64 + len(key) + len(value)
	if size > maxBatchBytes || client.CheckKey(key) != nil {
		c.flushSets()
		c.replyToSet(c.set(key, value, ttl))
		c.out.failed = false // replyToSet has already counted the failure
		return
	}
	if len(c.sets.steps) == maxBatchChanges || c.sets.bytes+size > maxBatchBytes {
		c.flushSets()
	}
	c.sets.bytes += size
	c.sets.steps = append(c.sets.steps, client.Change{Verb: client.VerbPut, Key: key, Value: value, TTL: ttl, HideSiblings: ttl != 0})
}

// flushSets applies the batched SETs and replies to them. It runs before every other
// command.
func (c *conn) flushSets() {
	steps := c.sets.steps
	if len(steps) == 0 {
		return
	}
	defer func() {
		clear(steps)
		c.out.failed = false // a failed SET must not count against the current command
	}()
	c.sets.steps, c.sets.bytes = steps[:0], 0
	if len(steps) > 1 {
		if err := c.updateShared(steps); err == nil || !isPerKeyError(err) {
			for range steps {
				c.replyToSet(err)
			}
			return
		}
	}
	for i := range steps {
		c.replyToSet(c.set(steps[i].Key, steps[i].Value, steps[i].TTL))
	}
}

// updateShared applies unconditional changes as one update, holding the locks of their keys in shared mode.
func (c *conn) updateShared(steps []client.Change) error {
	var p stripeSet
	for i := range steps {
		p |= c.server.locks.stripe(steps[i].Key)
	}
	c.share(p)
	defer c.unshare(p)
	return c.update(steps...)
}

// isPerKeyError reports whether err may have been caused by only some of an update's
// changes. If so, the other changes can still succeed when they are retried one by one.
func isPerKeyError(err error) bool {
	for _, of := range []error{client.ErrWrongType, client.ErrDenied, client.ErrBadRequest, client.ErrTooLarge, client.ErrNeedsEventual} {
		if errors.Is(err, of) {
			return true
		}
	}
	return false
}

// set is like conn.put, but is for callers that do not already hold the key's lock.
func (c *conn) set(key string, value []byte, ttl time.Duration) error {
	p := c.server.locks.stripe(key)
	c.share(p)
	defer c.unshare(p)
	return c.put(key, value, ttl)
}

// replyToSet replies to one SET, and records it in the metrics and traces.
func (c *conn) replyToSet(err error) {
	defer c.report(c.server.set, err != nil)
	if err != nil {
		c.replyErr(err)
		c.server.set.failures.Add(1)
		return
	}
	c.out.ok()
}
