package history

import (
	"context"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A strongKey holds what the planner does not know about a key of a strong keyspace.
type strongKey struct {
	lockIndex uint64 // the highest that the key has had
	repair    managed.Repair

	// kinds holds the kind that each value has had while it had a TTL, by the value's hash, unless that
	// was managed.Plain. A lock has the same value before its TTL is set, and after a renewal with SET,
	// which clears the LockIndex.
	kinds map[uint64]managed.Kind
}

// convert returns entries as the planner needs them. Their path holds only Consul's flags, so that
// equal values have equal contents. Entries that the repair may not even create are ephemeral, so
// that the planner ignores their changes.
func (s *strongKey) convert(cells []*crdt.Cell) []*crdt.Cell {
	converted := slices.Clone(cells)
	for i, c := range cells {
		if undolog.Erased(c) {
			continue
		}
		e, plain := entryOf(c), *c
		// The revision orders the entries, whatever the clocks were.
		plain.Path, plain.HLC = repair.FlagsPath(e.Flags), 0
		s.lockIndex = max(s.lockIndex, e.LockIndex)
		kind := managed.Classify(managed.Entry{Key: c.Key, Bound: e.Lease != 0, HasTTL: e.Expires != 0, Flags: e.Flags, LockIndex: e.LockIndex})
		if kind != managed.Fence && kind.Obstacle(s.repair, managed.Create) != "" { // completeStrong reports a fence
			plain.Flags = crdt.FlagEphemeral
		}
		if kind != managed.Plain && e.Expires != 0 {
			if s.kinds == nil {
				s.kinds = make(map[uint64]managed.Kind)
			}
			s.kinds[xxhash.Sum64(e.Value)] = kind
		}
		converted[i] = &plain
	}
	return converted
}

// kindOf returns the kind of a value that convert has seen.
func (s *strongKey) kindOf(v revert.Value) managed.Kind {
	if len(v.Parts) == 0 {
		return managed.Plain
	}
	return s.kinds[xxhash.Sum64(v.Parts[0].Value)]
}

// fences returns the prefixes that overlap the call's, and have been in an eventual keyspace at any
// time since the first selected change. The history of the strong keyspace lacks their keys for
// that time.
func (u *undoer) fences(ctx context.Context) (prefixes [][]byte, err error) {
	q := undolog.Query{AtMs: u.query.AtMs, Prefix: program.FenceKey, Predecessor: u.query.Predecessor}
	_, _, err = u.log.Keys(ctx, q, q.Prefix, false, u.source, func(t *undolog.Timeline) (bool, error) {
		for cells, more := t.Cells(), true; more; {
			for _, c := range cells {
				if prefix, ok := program.FencedPrefix(c.Key, entryOf(c).LockIndex); ok {
					if strings.HasPrefix(prefix, u.call.Key) || strings.HasPrefix(u.call.Key, prefix) {
						prefixes = append(prefixes, []byte(prefix))
					}
					return true, nil
				}
			}
			var s undolog.Step
			s, more = t.Back()
			cells = s.Removed
		}
		return true, nil
	})
	return prefixes, err
}

// completeStrong adds to k what the planner does not know about a strong key, whose converted entry is
// live. fences comes from the client, so a fence itself is recognized without it.
func (k *plannedKey) completeStrong(live []*crdt.Cell, fences [][]byte) {
	k.Owner, k.WantOwner = k.strong.kindOf(k.Have), k.strong.kindOf(k.Want)
	if named := managed.Classify(managed.Entry{Key: k.Key}); named != managed.Plain {
		k.Owner, k.WantOwner = named, named
	}
	k.Entry.LockIndex = k.strong.lockIndex
	if len(live) > 0 {
		k.Entry.Mod = live[0].Dot.Seq
	}
	_, isFence := program.FencedPrefix(k.Key, k.strong.lockIndex)
	fenced := slices.ContainsFunc(fences, func(prefix []byte) bool { return strings.HasPrefix(k.Key, string(prefix)) })
	if k.Action != "" && (isFence || fenced) {
		k.Skip(undo.Fenced)
	}
}
