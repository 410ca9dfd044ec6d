package bulk

import (
	"bytes"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// The reasons for keeping a key that an interrupted repair or a damaged disk may have left incomplete.
const (
	lacksElements undo.Reason = "it lacks some of the saved elements; unless a client has removed them, restore only this keyspace again with --as NAME, " +
		"and add the missing ones from there with 'meshkv set add' or 'meshkv map put' (--wins backup would discard all newer elements and values)"
	lacksEntries undo.Reason = "it lacks some of the saved entries; to read them, restore only this keyspace again with --as NAME"
	lacksExpiry  undo.Reason = "it lacks the saved expiry; unless a client has removed that, set it with 'meshkv expire'"
	lacksAdds    undo.Reason = "it has not reached the saved value; if clients have started it from zero, restore only this keyspace again with --as NAME, " +
		"and add the value from there with 'meshkv counter add'"
)

// keepOrFinish leaves an existing key alone, unless an interrupted repair has written only a part of it.
func (m *Merger) keepOrFinish(have, want *KeyState, now time.Time) error {
	if missing, certain := unfinished(have, want); certain {
		return m.mergeLarge(have, want, func(yield func(have, want *KeyState) bool) {
			for s := range want.slicesByTurn(missing) {
				if !yield(new(KeyState), s) {
					return
				}
			}
		}, now)
	}
	if rest := unfinishedLog(have, want); rest != nil {
		return m.mergeLarge(have, want, steps(new(KeyState), rest), now)
	}
	w := &repair.Write{Key: want.Key}
	if w.Skipped = incompleteReason(have, want); w.Skipped == "" && m.CompareKept && !have.Differs(want, now) {
		m.KeptEqual++
	}
	m.count(w)
	return nil
}

// unfinishedLog returns the rest of the log want, if have is a prefix of it that ends at an update boundary. Otherwise it returns nil.
func unfinishedLog(have, want *KeyState) *KeyState {
	if have.Kind != client.TypeLog || want.Kind != client.TypeLog || len(have.Changes) >= len(want.Changes) {
		return nil
	}
	changes := make([]client.Change, len(want.Changes))
	for i := range changes {
		changes[i] = want.Changes[i].Change
	}
	written := 0
	for written < len(have.Changes) {
		written += fitting(changes[written:])
	}
	if !slices.EqualFunc(have.Changes, want.Changes[:written], sameEntry) || written >= countValues(want.Changes) {
		return nil
	}
	return &KeyState{Key: want.Key, Kind: want.Kind, Changes: want.Changes[written:]}
}

func sameEntry(a, b KeyChange) bool {
	return a.Verb == b.Verb && a.N == b.N && bytes.Equal(a.Value, b.Value)
}

// incompleteReason returns the reason for listing a key that is kept, if it may lack a part of want. Otherwise it returns "".
func incompleteReason(have, want *KeyState) undo.Reason {
	if have.Kind != want.Kind || len(have.Changes) == 0 {
		return ""
	}
	switch want.Kind {
	case client.TypeCounter:
		if n, saved := have.Changes[0].N, want.Changes[0].N; saved > 0 && n < saved || saved < 0 && n > saved {
			return lacksAdds
		}
	case client.TypeLog:
		entries, capacity := countValues(have.Changes), crdt.MaxLogCap
		if first := &have.Changes[0]; first.Verb == client.VerbLogCap {
			entries, capacity = entries-1, int(first.N)
		}
		last := want.Changes[countValues(want.Changes)-1]
		// A full log may have evicted the saved entries.
		if entries < capacity && last.Verb == client.VerbLogAppend && !slices.ContainsFunc(have.Changes, func(c KeyChange) bool { return sameEntry(c, last) }) {
			return lacksEntries
		}
		if expires := want.Changes[len(want.Changes)-1].Verb == client.VerbExpire; expires && countValues(have.Changes) == len(have.Changes) {
			return lacksExpiry
		}
	default:
		if !have.hasElementsOf(want) {
			return lacksElements
		}
	}
	return ""
}
