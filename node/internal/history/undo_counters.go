package history

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/internal/reversal"
)

// setsCounters reports whether c has undo.Counters.
func setsCounters(c *client.Call) bool {
	isUndo := c.Op == client.OpPlanUndo || c.Op == client.OpUndo
	return isUndo && c.Past != nil && c.Past.Undo != nil && c.Past.Undo.Counters != nil
}

// lacksHistory reports whether this node replicates an eventual keyspace, but does not keep its history.
func (k *Keeper) lacksHistory(keyspace string) bool {
	r := k.cfg.Replicas.Get(keyspace)
	return r != nil && r.Serves() && r.Keyspace.Undo().Log() == nil && !k.cfg.Strong.Exists(keyspace)
}

// setCountersAlone is setCounters for a node without a history, which knows no deleted totals.
func (k *Keeper) setCountersAlone(ctx context.Context, c *client.Call, p *page) error {
	replica, writes := k.cfg.Replicas.Get(c.Keyspace), c.Op == client.OpUndo
	if replica == nil {
		return k.cfg.Replicas.MissingError(c.Keyspace)
	}
	r := &reader{page: p, call: c, replica: replica, source: replica.Keyspace.Undo()}
	u := &undoer{reader: r, keeper: k, result: undo.Result{Request: *c.Past.Undo}}
	u.request, r.Undo = &u.result.Request, &u.result
	u.request.Pinned, p.start.Skip, p.Gap = true, historyDone, "node "+k.cfg.Name+" does not keep the history"
	return u.setCounters(ctx, writes)
}

// setCounters answers a request with undo.Counters. The result lists each key that it has written or
// skipped. A plan only selects the node.
func (u *undoer) setCounters(ctx context.Context, writes bool) error {
	counters := u.request.Counters
	u.request.Counters = &undo.Counters{} // the result need not repeat them
	if !writes {
		return nil
	}
	wanted, err := u.checkCounters(counters.Values)
	if err != nil {
		return err
	}
	removed, err := u.removedAdds(ctx, counters.Values)
	if err != nil {
		return err
	}
	partial := u.log == nil
	if !partial {
		reach, _ := u.log.Reach()
		partial = !reach.Whole && !reach.Trimmed // the log began after the first write, and has not inherited the earlier history
	}
	plan := func(w *repair.Write) {
		w.Plan = revert.ToCounter(wanted[w.Key], u.source.Cells(w.Key), removed[w.Key], partial, u.Now.UnixMilli())
		switch listed := wanted[w.Key].IfFingerprint; {
		case listed != 0 && listed != u.replica.Keyspace.Undo().Fingerprint(w.Key, u.Now.UnixMilli()): // a write after this check fails the plan's own condition
			w.Skip(undo.Changed)
		case !counters.OnlyMissing || !w.Exists:
		case counters.Combine != nil:
			w.Plan = revert.AddToCounter(wanted[w.Key], u.source.Cells(w.Key), removed[w.Key], counters.Combine, u.Now.UnixMilli())
		default:
			w.Skip("")
		}
		w.Owner = managed.ClassifyEventual(w.Key)
		w.Protect(managed.Repair{Source: managed.File})
	}
	u.keys = make([]plannedKey, len(counters.Values))
	for i, c := range counters.Values {
		u.keys[i].Key = string(c.Key)
		plan(&u.keys[i].Write)
	}
	err = u.execute(ctx, plan)
	u.list(true)
	return err
}

// checkCounters returns the counters by key. The caller has permissions only for the call's prefix.
func (u *undoer) checkCounters(values []undo.Counter) (map[string]undo.Counter, error) {
	if u.space != nil {
		return nil, client.ErrTypes(u.call.Keyspace)
	}
	byKey, last := make(map[string]undo.Counter, len(values)), ""
	for _, c := range values {
		key := string(c.Key)
		if err := client.CheckKey(key); err != nil {
			return nil, err
		}
		if key <= last || !strings.HasPrefix(key, u.call.Key) || u.request.OneKey {
			return nil, fmt.Errorf("%w: the counters must be sorted, and have the call's prefix", client.ErrBadRequest)
		}
		byKey[key], last = c, key
	}
	return byKey, nil
}

// historyDone in cursor.Skip means that the history has no further keys for the counters of a file.
const historyDone = 1

// removedAdds returns the result of revert.RemovedAdds for each of the sorted counters that the
// history knows, and sets the cursor for the next counters. If reading the history takes half of the
// call's time, it gives up for this and all later pages, and reports a gap.
func (u *undoer) removedAdds(ctx context.Context, rest []undo.Counter) (map[string]reversal.Removed, error) {
	if u.start.Skip == historyDone {
		u.continueAt(u.start)
		return nil, nil
	}
	scan := ctx
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		scan, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	removed := make(map[string]reversal.Removed)
	next, coverage, err := u.log.Keys(scan, u.query, u.start.Key, true, u.source, func(t *undolog.Timeline) (bool, error) {
		for len(rest) > 0 && string(rest[0].Key) < t.Key {
			rest = rest[1:]
		}
		if len(rest) > 0 && string(rest[0].Key) == t.Key {
			removed[t.Key] = revert.RemovedAdds(t.Cells(), func(yield func(revert.Step) bool) {
				for s, ok := t.Back(); ok && yield(revert.Step{AtMs: s.AtMs, Removed: s.Removed, Added: s.Added}); s, ok = t.Back() {
				}
			})
		}
		return len(rest) > 0, nil
	})
	u.setCoverage(coverage)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		u.Gap, next, err = "at node "+u.Node+", reading the history has taken too long", "", nil
	}
	if next == "" {
		u.continueAt(cursor{Skip: historyDone})
	} else {
		u.continueAt(cursor{Key: next})
	}
	return removed, err
}
