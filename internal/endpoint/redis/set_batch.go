package redis

import (
	"errors"

	"github.com/meshkv/meshkv/client"
)

// deferSet adds a SET to the connection's batch. It executes the SET immediately if it is large or
// invalid.
func (c *conn) deferSet(key string, value []byte, to newExpiry) {
	c.deferredSets++
	step := to.putChange(key, value)
	if batchedSize(&step) > maxBatchBytes || client.CheckKey(key) != nil {
		c.flushSets()
		c.replyToSet(c.set(key, value, to))
		c.out.failed = false // replyToSet has already counted the failure
		return
	}
	for !c.sets.add(step) {
		// A pipeline that keeps writing one key must not yield to other connections for each SET.
		applySets(c, len(c.sets.steps) > 1)
	}
}

// flushSets applies the batched SETs and replies to them. It runs before every other
// command.
func (c *conn) flushSets() {
	if len(c.sets.steps) > 0 {
		applySets(c, true)
	}
}

// applySets applies the batched SETs and replies to them. If merge is set, it first tries setTogether.
func applySets(c *conn, merge bool) {
	defer func() {
		c.sets.reset()
		c.out.failed = false // a failed SET must not count against the current command
	}()
	steps := c.sets.steps
	if merge {
		if settled, err := c.setTogether(steps); settled {
			for range steps {
				c.replyToSet(err)
			}
			return
		}
	}
	for i := range steps {
		c.replyToSet(c.set(steps[i].Key, steps[i].Value, newExpiry{ttl: steps[i].TTL, at: steps[i].Expires}))
	}
}

// setTogether tries to apply SETs as one update: a pipeline by itself, and a single SET with those
// of other connections. If settled is false, none of them has had an effect.
func (c *conn) setTogether(steps []client.Change) (settled bool, err error) {
	var p stripeSet
	for i := range steps {
		p |= c.server.locks.stripe(steps[i].Key)
	}
	c.share(p)
	defer c.unshare(p)
	if len(steps) == 1 {
		return c.setInGroup(steps[0])
	}
	return c.updateMerged(steps)
}

// updateMerged applies independent SETs as one update. If settled is false, the update was rejected
// for a reason that may concern only some of them, and each must be repeated by itself.
func (c *conn) updateMerged(steps []client.Change) (settled bool, err error) {
	c.merging = true
	err = c.update(steps...)
	c.merging = false
	return err == nil || !isPerKeyError(err), err
}

// isPerKeyError reports whether an update that failed with err had no effect, and some of its
// changes may succeed alone.
func isPerKeyError(err error) bool {
	if errors.Is(err, client.ErrUnknownOutcome) {
		return false
	}
	for _, of := range []error{client.ErrWrongType, client.ErrDenied, client.ErrBadRequest, client.ErrTooLarge, client.ErrNeedsEventual, client.ErrFull} {
		if errors.Is(err, of) {
			return true
		}
	}
	return errors.As(err, new(interface{ BySettings() }))
}

// set is like conn.put, but is for callers that do not already hold the key's lock.
func (c *conn) set(key string, value []byte, to newExpiry) error {
	p := c.server.locks.stripe(key)
	c.share(p)
	defer c.unshare(p)
	return c.put(key, value, to)
}

// replyToSet replies to one SET, and records it in the metrics and traces.
func (c *conn) replyToSet(err error) {
	defer c.report(c.server.set, err != nil)
	if err != nil {
		c.replyErr(err)
		c.server.set.failures.Add(1)
		return
	}
	c.flushDue = true
	c.out.ok()
}
