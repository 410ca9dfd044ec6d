package history

import (
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/base/undolog"
)

// Reaches returns how far back this node's histories go, sorted by keyspace. It does not wait for
// the disk.
func (k *Keeper) Reaches() (all []client.HistoryReach) {
	if k.store == nil {
		return nil
	}
	for _, l := range k.store.Logs() {
		r, ok := l.RecentReach()
		id := idOf(l)
		if current, _ := k.StrongID(id.Name); !ok || l.Name() != k.logName(id) || id != current && !l.Attached() {
			continue
		}
		whole := r.Whole && !followsRemoval(id)
		reach := client.HistoryReach{Keyspace: id.Name, Since: time.UnixMilli(r.Start.ToMs), Whole: whole, Evicted: r.Evicted, Gaps: len(r.Gaps), Bytes: r.Bytes}
		k.extendPastRemoval(&reach, l, r)
		if !isStrong(id) && k.cfg.Strong.Exists(id.Name) {
			reach.Keyspace += client.EventualSuffix
		}
		all = append(all, reach)
	}
	coldsort.SortFunc(all, func(a, b client.HistoryReach) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return all
}

// extendPastRemoval adds the history of the removed keyspace that the keyspace of l was restored from, if
// an undo can continue there. r is the reach of l alone. It does not wait for the disk.
func (k *Keeper) extendPastRemoval(reach *client.HistoryReach, l *undolog.Log, r undolog.Reach) {
	rm, removed, restoredMs := k.predecessorOf(l, (*undolog.Log).RecentReach)
	if removed == nil {
		return
	}
	if sinceMs, joins := k.joinedSince(rm, r, removed, restoredMs); joins {
		earlier := reachSince(removed, sinceMs)
		reach.Since, reach.Whole = time.UnixMilli(earlier.Start.ToMs), earlier.Whole
		reach.Evicted, reach.Gaps = earlier.Evicted, reach.Gaps+len(earlier.Gaps)
	}
}

// Budget returns how many bytes this node's histories may take together, or 0 if it keeps none.
func (k *Keeper) Budget() int64 {
	if k.store == nil {
		return 0
	}
	return k.store.Budget()
}
