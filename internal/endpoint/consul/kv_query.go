package consul

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/strongkv"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// confirmInterval is how often a blocking query with ?consistent repeats its read.
	// The holder of a Consul lock watches its key with such a query, and relies on the
	// query to fail when its agent is cut off from the servers.
	confirmInterval = 5 * time.Second
	// eventsTimeout limits how long reading changes may take, apart from waiting for them.
	eventsTimeout = time.Second
	// rereadDelay throttles a blocking query that cannot wait for changes.
	rereadDelay = 250 * time.Millisecond
	// firstFolderPage is the size of the first page of a listing of folders, after which it can skip the rest of a folder.
	firstFolderPage = 128
)

// A keyQuery is a read of one key or of all keys with a prefix, which may block.
type keyQuery struct {
	*request
	key      string
	prefix   bool
	keysOnly bool
	mounts   mounts // those that serve some of the keys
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

// run returns the keys of a query that touches no mount, and their index. The index of one
// existing key is its ModifyIndex. Any other index is a revision at which the result was current.
func (q *keyQuery) run() (entries []client.StrongEntry, index uint64, err error) {
	if q.consistent {
		var cancel context.CancelFunc
		q.ctx, cancel = q.server.keeper.guard(q.ctx)
		defer cancel()
		defer func() {
			if context.Cause(q.ctx) == errSessionsAtRisk {
				err = errSessionsAtRisk
			}
		}()
	}
	res, err := q.read()
	changed := err == nil && q.changedSinceIndex(res)
	if err == nil && !changed {
		res, changed, err = q.awaitChange(res.revision, len(res.entries), q.isExistingKey(res))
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

// changedSinceIndex reports whether res shows a change since the client's index. It cannot
// detect deletions. An index from the future counts as a change, because it may come from
// another cluster.
func (q *keyQuery) changedSinceIndex(res keyResult) bool {
	return q.index == 0 || q.index > res.revision || res.writtenAfter(q.index)
}

// mayHaveLostKeys searches the history between the client's index and the given revision
// for a change that the result does not show, which can only be a deletion. It also
// returns true if that history is not available.
func (q *keyQuery) mayHaveLostKeys(revision uint64) bool {
	const catchUp = 10 * time.Millisecond // the history may come from a replica that lags
	deadline, readable := time.Now().Add(eventsTimeout), q.readableSpans()
	for feed := q.feed(q.index); feed.Next() <= revision; {
		history, err := feed.Poll(q.ctx, catchUp)
		if err != nil || history.Compacted != 0 || time.Now().After(deadline) {
			return true
		}
		for _, c := range history.Changes {
			if c.Revision <= revision && slices.ContainsFunc(readable, func(s client.TxnGet) bool { return strings.HasPrefix(c.Key, s.Key) }) {
				return true
			}
		}
		if feed.Next() <= revision && feed.Backoff(q.ctx) != nil {
			return true
		}
	}
	return false
}

// awaitChange blocks until the keys differ from the count keys that the query had at the given
// revision, or until the query's wait has passed. Unless the query is for one existing key, a deletion
// between the client's index and that revision also counts. It returns the latest result. It retains
// neither a result nor a turn while it blocks, because the values may be this query's own copies.
func (q *keyQuery) awaitChange(revision uint64, count int, existingKey bool) (keyResult, bool, error) {
	q.scan.End()
	if !existingKey && q.mayHaveLostKeys(revision) {
		res, err := q.read()
		return res, true, err
	}
	deadline := time.Now().Add(q.wait)
	for seen := revision; ; {
		until := deadline
		if q.consistent && time.Until(deadline) > confirmInterval {
			until = time.Now().Add(confirmInterval)
		}
		changedAt, waitErr := q.feed(seen).Await(q.ctx, until)
		res, err := q.read()
		if err != nil {
			return res, false, err
		}
		changed := len(res.entries) != count || res.writtenAfter(revision)
		if changed || !time.Now().Before(deadline) {
			return res, changed, nil
		}
		q.scan.End()
		advanced := res.revision > seen
		seen = res.revision
		if (changedAt != 0 || waitErr != nil) && !advanced { // the next wait would end immediately too
			if err := wait.Sleep(q.ctx, rereadDelay); err != nil {
				return keyResult{}, false, err
			}
		}
	}
}

// feed returns a feed of the changes to the query's keys after the given revision. It
// bypasses the client's permissions, which may cover only some of the keys, so the changes
// must not be sent to the client.
func (q *keyQuery) feed(after uint64) *strongkv.Feed {
	s := q.server
	return s.keyspace.Feed(func(ctx context.Context, c *client.StrongCall) (client.StrongReply, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Duration(c.Wait)*time.Millisecond+eventsTimeout)
		defer cancel()
		return s.node.StrongCall(ctx, s.opts.Keyspace, c)
	}, spanOf(q.key, q.prefix), after+1)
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
	parts := narrow(q.key, q.api.ReadablePrefixes(q.server.opts.Keyspace))
	if parts == nil {
		return whole
	}
	return convertAll(parts, func(prefix *string) client.TxnGet { return spanOf(*prefix, true) })
}

// narrow returns the parts of a prefix that the granted prefixes cover.
func narrow(prefix string, granted []string) (parts []string) {
	for _, g := range granted {
		if strings.HasPrefix(prefix, g) {
			return []string{prefix}
		}
		if strings.HasPrefix(g, prefix) {
			parts = append(parts, g)
		}
	}
	return parts
}

// read reads the keys of the strong keyspace that the client may see.
func (q *keyQuery) read() (keyResult, error) { return q.readStrong(q.stale) }

// readStrong is like read. If local is set, it accepts a stale result. All pages come from one
// revision.
func (q *keyQuery) readStrong(local bool) (res keyResult, err error) {
	call := strongkv.Throttle(q.api.UnreadReplies(), &q.scan, q.callStrong)
	for _, span := range q.readableSpans() {
		if span.KeysOnly, span.Revision = q.keysOnly, res.revision; q.skipsFolders() {
			span.Limit = firstFolderPage
		}
		res.revision, err = strongkv.ScanSkipping(q.ctx, call, span, local, q.skippableFolder, func(page []client.StrongEntry) error {
			res.entries = append(res.entries, page...)
			return nil
		})
		if err != nil {
			return keyResult{}, err
		}
	}
	res.entries = slices.DeleteFunc(res.entries, func(e client.StrongEntry) bool {
		_, mounted := q.mounts.of(e.Key)
		return mounted || isFence(e.Key, e.LockIndex)
	})
	if !q.isExistingKey(res) {
		err = q.server.checkFences(q.ctx, res.revision, q.mounts, spanOf(q.key, q.prefix))
	}
	return res, err
}

// skipsFolders reports whether one key of each folder is enough for the response. A blocking query
// needs all keys to find out whether any has changed, and a mount hides some keys.
func (q *keyQuery) skipsFolders() bool {
	return q.keysOnly && q.params.Get("separator") != "" && q.index == 0 && len(q.mounts) == 0
}

// skippableFolder returns the folder of e if its other keys need not be read, and otherwise "".
func (q *keyQuery) skippableFolder(e *client.StrongEntry) string {
	if !q.skipsFolders() || isFence(e.Key, e.LockIndex) {
		return ""
	}
	return folderOf(e.Key, q.key, q.params.Get("separator"))
}

// folderOf returns key up to and including the first separator after the prefix, or "" if there
// is no such separator.
func folderOf(key, prefix, separator string) string {
	if i := strings.Index(key[len(prefix):], separator); i >= 0 && separator != "" {
		return key[:len(prefix)+i+len(separator)]
	}
	return ""
}

func isFence(key string, lockIndex uint64) bool {
	_, ok := program.FencedPrefix(key, lockIndex)
	return ok
}
