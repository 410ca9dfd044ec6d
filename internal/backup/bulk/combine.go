package bulk

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// This file implements Merger.Combine.

// The reasons for keeping a key that was created during the merge.
const (
	createdMeanwhile undo.Reason = "it was written during the restore; to read the saved value, restore only this keyspace again with --as COPY"
	equalMeanwhile   undo.Reason = "it reached the saved value during the restore, probably through another restore; if clients wrote that value, the saved one is missing from it"
)

// combine merges the keys in m.existing, for which the first pass has written nothing.
func (m *Merger) combine(ctx context.Context, want iter.Seq2[KeyState, error]) error {
	keys := m.existing
	m.existing = nil
	m.queue = newQueue(ctx, m)
	m.queue.counters = nil // these would replace a value instead of adding to it
	return m.queue.close(Compare(m.eventualContents(ctx), want, func(have, want KeyState, now time.Time) error {
		switch {
		case !keys[want.Key]:
		case len(want.Changes) == 0:
			m.Expired += want.expired
		default:
			return m.combineKey(&have, &want, now)
		}
		return nil
	}))
}

// combineKey adds to a key whatever part of want replaces nothing in have.
func (m *Merger) combineKey(have, want *KeyState, now time.Time) error {
	sameKind := have.exists() && have.Kind == want.Kind
	accumulates := want.Kind == client.TypeCounter || want.Kind == client.TypeLog
	if sameKind && countValues(have.Changes) < len(have.Changes) { // the client's deadline stays
		want.Changes = want.Changes[:countValues(want.Changes)]
	}
	switch equal := !have.Differs(want, now); {
	case equal && accumulates:
		m.keepNewer(want.Key, equalMeanwhile)
	case equal, sameKind && isCollection(want.Kind) && have.hasElementsOf(want):
		m.Equal++
	case sameKind && isCollection(want.Kind):
		present := have.elements()
		missing := slices.DeleteFunc(slices.Clone(want.elements()), func(e element) bool { return contains(present, e) })
		return m.addElements(have, want, missing, now)
	case sameKind && accumulates:
		w := m.Plan(new(KeyState), want, now)
		if w.Exists = true; w.Pending() {
			return m.queue.add(w)
		}
		m.count(w)
	default:
		m.keepNewer(want.Key, createdMeanwhile)
	}
	return nil
}

func (m *Merger) keepNewer(key string, why undo.Reason) {
	m.Left++
	m.KeptNewer++
	m.skips.Add(key, why)
}
