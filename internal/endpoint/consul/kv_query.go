package consul

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// eventsWait is the longest wait of one call for changes.
	eventsWait = 30 * time.Second
	// confirmInterval is how often a blocking query with ?consistent repeats its read.
	// The holder of a Consul lock watches its key with such a query, and relies on the
	// query to fail when its agent is cut off from the servers.
	confirmInterval = 5 * time.Second
	// eventsTimeout limits how long reading changes may take, apart from waiting for them.
	eventsTimeout = time.Second
	// rereadDelay throttles a blocking query that cannot wait for changes.
	rereadDelay = 250 * time.Millisecond
)

// A keyQuery is a read of one key or of all keys with a prefix, which may block.
type keyQuery struct {
	*request
	key      string
	prefix   bool
	keysOnly bool
}

// A keyResult is the state of a query's keys at one revision.
type keyResult struct {
	entries  []client.StrongEntry
	revision uint64
}

// writtenAfter reports whether a key in the result was written after the given revision.
func (k keyResult) writtenAfter(revision uint64) bool {
	return slices.ContainsFunc(k.entries, func(e client.StrongEntry) bool { return e.Mod > revision })
}

// run returns the query's keys and their index. The index of one existing key is its
// ModifyIndex. Any other index is a revision at which the result was current.
func (q *keyQuery) run() (entries []client.StrongEntry, index uint64, err error) {
	res, err := q.read()
	changed := err == nil && q.changedSinceIndex(res)
	if err == nil && !changed {
		res, changed, err = q.awaitChange(res)
	}
	switch {
	case q.isExistingKey(res):
		return res.entries, res.entries[0].Mod, err
	case changed:
		return res.entries, res.revision, err
	}
	return res.entries, q.index, err
}

func (q *keyQuery) isExistingKey(res keyResult) bool { return !q.prefix && len(res.entries) == 1 }

// changedSinceIndex reports whether res may differ from the result that the client
// received with its index. An index from the future is not waited for, because it may
// come from another cluster.
func (q *keyQuery) changedSinceIndex(res keyResult) bool {
	if q.index == 0 || q.index > res.revision || res.writtenAfter(q.index) {
		return true
	}
	return !q.isExistingKey(res) && q.mayHaveLostKeys(res.revision)
}

// mayHaveLostKeys searches the history between the client's index and the given revision
// for a change that the result does not show, which can only be a deletion. It also
// returns true if that history is not available.
func (q *keyQuery) mayHaveLostKeys(revision uint64) bool {
	const catchUp = 10 * time.Millisecond // the history may come from a replica that lags
	deadline, readable := time.Now().Add(eventsTimeout), q.readableSpans()
	for seen := q.index; seen < revision; {
		history, err := q.events(seen, catchUp)
		if err != nil || history.Compacted != 0 || time.Now().After(deadline) {
			return true
		}
		for _, c := range history.Changes {
			if c.Revision <= revision && slices.ContainsFunc(readable, func(s client.TxnGet) bool { return strings.HasPrefix(c.Key, s.Key) }) {
				return true
			}
		}
		seen = max(seen, history.Revision)
	}
	return false
}

// awaitChange blocks until the keys differ from the result old, or until the query's
// wait has passed. It returns the latest result.
func (q *keyQuery) awaitChange(old keyResult) (res keyResult, changed bool, err error) {
	deadline := time.Now().Add(q.wait)
	for res = old; ; {
		until := deadline
		if q.consistent && time.Until(deadline) > confirmInterval {
			until = time.Now().Add(confirmInterval)
		}
		seen := res.revision
		woken := q.awaitEvent(seen, until)
		if res, err = q.read(); err != nil {
			return res, false, err
		}
		changed = len(res.entries) != len(old.entries) || res.writtenAfter(old.revision)
		if changed || !time.Now().Before(deadline) {
			return res, changed, nil
		}
		if woken && res.revision <= seen { // the wait failed, and would fail again immediately
			if err := sleep(q.ctx, rereadDelay); err != nil {
				return res, false, err
			}
		}
	}
}

// awaitEvent blocks until the query's keys may have changed after the given revision,
// and returns true. It returns false if the time until comes first.
func (q *keyQuery) awaitEvent(after uint64, until time.Time) bool {
	for time.Until(until) >= time.Millisecond {
		reply, err := q.events(after, min(time.Until(until), eventsWait))
		if err != nil || reply.Compacted != 0 || len(reply.Changes) > 0 {
			return true
		}
		after = max(after, reply.Revision)
	}
	return sleep(q.ctx, time.Until(until)) != nil
}

// events returns the changes to the query's keys after the given revision. It bypasses
// the client's permissions, which may cover only some of the keys, so the changes must
// not be sent to the client.
func (q *keyQuery) events(after uint64, wait time.Duration) (client.StrongReply, error) {
	ctx, cancel := context.WithTimeout(q.ctx, wait+eventsTimeout)
	defer cancel()
	span := spanOf(q.key, q.prefix)
	return q.server.node.StrongCall(ctx, q.server.opts.Keyspace, &client.StrongCall{
		Kind: client.CallEvents, Range: &span, Revision: after + 1, Wait: wait.Milliseconds(),
	})
}

func spanOf(key string, prefix bool) client.TxnGet {
	if prefix {
		return client.TxnGet{Key: key, End: client.PrefixEnd(key)}
	}
	return client.TxnGet{Key: key}
}

// readableSpans returns the parts of the query that the client may read, in key order.
// If there are none, it returns the whole query, so that reading it is denied.
func (q *keyQuery) readableSpans() []client.TxnGet {
	whole := []client.TxnGet{spanOf(q.key, q.prefix)}
	if !q.prefix {
		return whole
	}
	var parts []client.TxnGet
	for _, granted := range q.api.ReadablePrefixes(q.server.opts.Keyspace) {
		if strings.HasPrefix(q.key, granted) {
			return whole
		}
		if strings.HasPrefix(granted, q.key) {
			parts = append(parts, spanOf(granted, true))
		}
	}
	if parts == nil {
		return whole
	}
	return parts
}

// read reads the keys that the client may see. All pages come from one revision.
func (q *keyQuery) read() (res keyResult, err error) {
	for _, span := range q.readableSpans() {
		for more := true; more; {
			span.KeysOnly, span.Revision = q.keysOnly, res.revision
			reply, err := q.store().call(q.ctx, &client.StrongCall{Kind: client.CallRange, Range: &span, Local: q.stale})
			if err != nil {
				return keyResult{}, err
			}
			if res.revision == 0 {
				res.revision = reply.Revision
			}
			page := reply.Txn.Results[0]
			res.entries = append(res.entries, page.Entries...)
			if more = page.More; more {
				span.Key = page.Entries[len(page.Entries)-1].Key + "\x00"
			}
		}
	}
	return res, nil
}
