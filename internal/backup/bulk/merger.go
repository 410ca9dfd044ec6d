package bulk

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Merger repairs a keyspace from an export or a backup. It compares the two, and writes the
// differences. It leaves alone the records that package managed protects, and lists them.
type Merger struct {
	*Target
	Exact       bool // also delete keys that are not in the source
	OnlyMissing bool // only add keys that do not exist yet
	Override    bool // write even if the keyspace is frozen or over its limits
	DryRun      bool // only count the changes
	Quiet       bool // do not list the protected records
	CompareKept bool // with OnlyMissing, count KeptEqual
	// Combine, with OnlyMissing, adds to the keys that exist, as client.Call.Combine does, and lists those that it
	// cannot add to. It is for an eventual keyspace that was empty.
	Combine *undo.Combine
	// AwaitReplicas makes each write to an eventual keyspace wait for the other replicas. Otherwise
	// the node may accept writes faster than it replicates them, and the others need a slower full copy.
	AwaitReplicas bool

	// Skip, if not nil, is called for each key with the changes that would turn have into want.
	// If it returns true, the key is left alone.
	Skip func(have, want KeyState, changes []client.Change) bool
	// IfChanged, if not nil, protects the keys of an eventual keyspace that clients change after the listing. It is called
	// after Skip has accepted a key, and returns the reason for listing that key if its write is then rejected.
	IfChanged func(want *KeyState) undo.Reason

	// Run sets these fields, even if it fails.
	repair.Counts
	Applied   int // changes written
	Expired   int // values of the source that had expired
	KeptEqual int // keys among Left that already matched the source
	KeptNewer int // with Combine, keys among Left that appeared during the merge

	skips *SkipList
	queue *queue
}

// Run compares the keys in the keyspace (have) with the keys in the source (want), and
// writes the differences. Both must be in byte order. total is the number of keys in want.
func (m *Merger) Run(ctx context.Context, have, want iter.Seq2[KeyState, error], total int) error {
	defer m.Conn.ShowProgress("")
	m.skips = m.SkipList(m.DryRun || m.Combine != nil || m.IfChanged != nil) // a later dry run would not list the same keys
	defer m.skips.Close()
	m.queue = newQueue(ctx, m)
	seen := 0
	err := Compare(have, want, func(have, want KeyState, now time.Time) error {
		if seen++; seen%ProgressInterval == 0 {
			m.Conn.ShowProgress(fmt.Sprintf("%s: %s keys compared, %s in the source: %s put, %s deleted",
				m.Name(), display.Thousands(seen), display.Thousands(total), display.Thousands(m.Put), display.Thousands(m.Deleted)))
		}
		return m.mergeKey(&have, &want, now)
	})
	return m.queue.close(err)
}

// Compare calls fn with both states of each key that is in have or want, until fn returns
// an error. The states omit what has expired by now. A side that lacks the key is passed
// as the zero value.
func Compare(have, want iter.Seq2[KeyState, error], fn func(have, want KeyState, now time.Time) error) error {
	for both, err := range Join(have, want, func(k *KeyState) string { return k.Key }) {
		if err != nil {
			return err
		}
		var states [2]KeyState
		now := time.Now()
		for i, k := range both {
			if k != nil {
				states[i] = k.withoutExpired(now)
			}
		}
		if err := fn(states[0], states[1], now); err != nil {
			return err
		}
	}
	return nil
}

// mergeKey plans the write that turns a key's state in the keyspace (have) into its state in the
// source (want), and queues or counts it.
func (m *Merger) mergeKey(have, want *KeyState, now time.Time) error {
	m.Expired += want.expired
	if m.nodeDecides(have, want) {
		have = new(KeyState)
	}
	switch {
	case len(want.Changes) == 0 && !m.Exact:
		return nil
	case m.Combine != nil && have.exists():
		m.count(&repair.Write{Key: want.Key, Plan: revert.Plan{Skipped: undo.Appeared}})
		return nil
	case m.OnlyMissing && have.exists():
		return m.keepOrFinish(have, want, now)
	case have.large != nil || want.large != nil:
		return m.mergeLarge(have, want, steps(have, want), now)
	}
	w := m.Plan(have, want, now)
	if m.Skip != nil && m.Skip(*have, *want, w.Changes) {
		m.Left++
		return nil
	}
	switch {
	case w.Action != "" && !m.DryRun:
		m.guard(w, have, want)
		return m.queue.add(w)
	case w.Action != "", w.Skipped != "":
		m.count(w)
	case have.Unexportable != "":
		m.Left++
	case len(want.Changes) > 0:
		m.Equal++
	}
	return nil
}

// guard implements Merger.IfChanged for the write w, which was planned from the state listed.
func (m *Merger) guard(w *repair.Write, listed, want *KeyState) {
	if m.IfChanged == nil {
		return
	}
	w.IfChanged = m.IfChanged(want)
	for _, c := range listed.Changes {
		w.Listed = append(w.Listed, c.Change)
	}
}

// nodeDecides reports whether a listed key is written as if it were missing, so that the node applies Combine.
// A node of version 0.5 ignores that field, so the write must only add to the key, unless the node has
// asked for the backup's provenance, which only later versions do.
func (m *Merger) nodeDecides(have, want *KeyState) bool {
	adds := isCollection(want.Kind) || want.Kind == client.TypeCounter || want.Kind == client.TypeLog
	return m.Combine != nil && (adds && have.Kind == want.Kind || m.Combine.LastWriter != 0)
}

// mergeLarge is like mergeKey if one of the states is large. It writes the given steps in order.
func (m *Merger) mergeLarge(have, want *KeyState, steps iter.Seq2[*KeyState, *KeyState], now time.Time) error {
	whole := &repair.Write{Key: cmp.Or(have.Key, want.Key)}
	for h, w := range steps {
		part := m.Plan(h, w, now)
		if part.Action == "" {
			continue
		}
		if whole.Action == "" && m.Skip != nil && m.Skip(*have, *want, part.Changes) {
			m.Left++
			return nil
		}
		// Without a lasting element, the earlier steps may have emptied the key and removed its deadline, so a
		// later step that only changes the deadline has no condition.
		if whole.Action == "" || !changesOnlyDeadline(part) || have.sharesLastingElement(want) {
			m.guard(part, h, want)
		}
		part.Exists = have.exists() || whole.Action != ""
		whole.Action = undo.Put
		if m.DryRun {
			break
		}
		if err := m.queue.writeNow(part); err != nil {
			return err
		}
		if !part.Applied { // a client has just written the key
			whole.Skip(part.Skipped)
			m.count(whole)
			return nil
		}
		m.Applied += len(part.Changes)
	}
	switch {
	case whole.Action == "" && have.Unexportable == "":
		m.Equal++
		return nil
	case whole.Action != "" && len(want.Changes) == 0:
		whole.Action = undo.Delete
	}
	m.count(whole)
	return nil
}

func changesOnlyDeadline(w *repair.Write) bool {
	return len(w.Changes) == 1 && (w.Changes[0].Verb == client.VerbExpire || w.Changes[0].Verb == client.VerbPersist)
}

// replan updates a write whose key another client has changed since the listing.
func (m *Merger) replan(w *repair.Write) {
	switch {
	case w.IfChanged != "":
		// A value that has expired since the listing also causes a conflict, so retry without it.
		listed := len(w.Listed)
		if w.Listed = withoutExpiredValues(w.Listed, time.Now()); len(w.Listed) == listed {
			w.Skip(w.IfChanged)
		}
	case m.Combine != nil:
		w.Skip(undo.Appeared)
	case m.OnlyMissing && w.Exists, w.Action == undo.Delete && !w.Exists:
		w.Skip("") // the key is as the user wants it
	default:
		w.Protect(fromFile)
	}
}

// withoutExpiredValues removes the values that have expired from the changes of one key, and its deadline along with the last value.
func withoutExpiredValues(changes []client.Change, now time.Time) []client.Change {
	live := slices.DeleteFunc(changes, func(c client.Change) bool {
		return c.Verb != client.VerbExpire && !c.Expires.IsZero() && !c.Expires.After(now)
	})
	if len(live) < len(changes) && len(live) == 1 && live[0].Verb == client.VerbExpire {
		return nil
	}
	return live
}

// count adds a write that was executed or skipped to the result.
func (m *Merger) count(w *repair.Write) {
	if w.Skipped == undo.Appeared {
		m.KeptNewer++
	}
	m.Count(w.Action)
	if w.Applied {
		m.Applied += len(w.Changes)
	}
	if w.Skipped != "" && !m.Quiet {
		m.skips.Add(w.Key, w.Skipped)
	}
}
