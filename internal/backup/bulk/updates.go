package bulk

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/fingerprint"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// replicationTimeout is how long an update waits for the other replicas; see Merger.AwaitReplicas.
const replicationTimeout = 10 * time.Second

// updates is the repair.Store that writes to an eventual keyspace through its API. A write has a
// condition only if the Merger adds missing keys, or has IfChanged. It is safe for concurrent use.
type updates struct {
	merger   *Merger
	skipAcks atomic.Bool // set once a member is too slow or down; later updates do not wait for replication
	noFlags  atomic.Bool // set once the client has turned out to lack write permission on Consul's flags
}

// Apply implements repair.Store. It halves a batch that does not fit in one update, removes too many
// values, or has a key that has been written meanwhile.
func (s *updates) Apply(ctx context.Context, batch []*repair.Write) (applied []bool, err error) {
	var changes []client.Change
	for _, w := range batch {
		changes = append(changes, w.Changes...)
	}
	condition := op.Condition{OnlyMissing: s.onlyMissing(batch[0]), Combine: s.combine(batch[0]), IfFingerprint: fingerprintOf(changes[:fitting(changes)], batch...)}
	mixed := slices.ContainsFunc(batch, func(w *repair.Write) bool { return s.onlyMissing(w) != condition.OnlyMissing })
	if len(batch) == 1 || !mixed && fitting(changes) == len(changes) {
		err := s.write(ctx, changes, condition)
		if len(batch) == 1 && batch[0].Have.Kind == crdt.KindLog {
			err = s.shortenLog(ctx, batch[0], err)
		}
		switch {
		case err == nil:
			return slices.Repeat([]bool{true}, len(batch)), nil
		case len(batch) > 1 && errors.Is(err, client.ErrTooLarge):
		case condition == (op.Condition{}) || !errors.Is(err, client.ErrConflict):
			return nil, err
		case len(batch) == 1:
			batch[0].Exists = true
			return []bool{false}, nil
		}
	}
	half := len(batch) / 2
	if applied, err = s.Apply(ctx, batch[:half]); err != nil {
		return applied, err
	}
	rest, err := s.Apply(ctx, batch[half:])
	return append(applied, rest...), err
}

// maxShortenings limits how often shortenLog removes crdt.MaxRemoves entries from one log.
const maxShortenings = 16

// shortenLog repeats w, which replaces a log and has failed with err, if the log has more entries than one
// update can delete. Lowering the capacity removes as many as possible.
func (s *updates) shortenLog(ctx context.Context, w *repair.Write, err error) error {
	for i := 0; i < maxShortenings && oldmessage.TooManyRemovals.In(err); i++ {
		if err = s.write(ctx, []client.Change{{Verb: client.VerbLogCap, Key: w.Key, N: 1}}, op.Condition{}); err == nil {
			err = s.write(ctx, w.Changes, op.Condition{})
		}
	}
	return err
}

func (s *updates) onlyMissing(w *repair.Write) bool {
	return s.merger.Combine != nil || s.merger.OnlyMissing && !w.Exists
}

// combine returns client.Call.Combine for w. The later slices of a missing set or map need it, to keep what clients have added.
func (s *updates) combine(w *repair.Write) *undo.Combine {
	m := s.merger
	if m.Combine == nil && m.OnlyMissing && w.Exists && (w.Want.Kind == crdt.KindSet || w.Want.Kind == crdt.KindMap) {
		return new(undo.Combine)
	}
	return m.Combine
}

// fingerprintOf returns client.Call.IfFingerprint for an update that has changes of the given writes.
func fingerprintOf(update []client.Change, writes ...*repair.Write) uint64 {
	if writes[0].IfChanged == "" {
		return 0
	}
	listed := make(map[string][]client.Change, len(writes))
	for _, w := range writes {
		listed[w.Key] = w.Listed
	}
	return fingerprint.Of(update, func(key string) []client.Change { return listed[key] })
}

// write executes changes in as many updates as they need. The later ones have only the condition's Combine.
func (s *updates) write(ctx context.Context, changes []client.Change, condition op.Condition) error {
	for len(changes) > 0 {
		n := fitting(changes)
		if err := retryOverloaded(ctx, s.merger.Conn.RetryTimeout, func() error { return s.updateFlagged(ctx, changes[:n], condition) }); err != nil {
			return err
		}
		changes, condition = changes[n:], op.Condition{Combine: condition.Combine}
	}
	return nil
}

// updateFlagged is like update. A client that may write only some keys writes them without their
// Consul flags, as its puts do.
func (s *updates) updateFlagged(ctx context.Context, changes []client.Change, condition op.Condition) error {
	m := s.merger
	if !slices.ContainsFunc(changes, m.isFlags) {
		return s.update(ctx, changes, condition)
	}
	if !s.noFlags.Load() {
		if err := s.update(ctx, changes, condition); !errors.Is(err, client.ErrDenied) {
			return err
		}
	}
	if changes = slices.DeleteFunc(slices.Clone(changes), m.isFlags); len(changes) == 0 {
		return nil
	}
	err := s.update(ctx, changes, condition)
	if err == nil && !s.noFlags.Swap(true) {
		m.Conn.Notef("warning: the keys are written without their Consul flags, which require write permission on %s/%s", m.Name(), consulmount.FlagsKey)
	}
	return err
}

func (s *updates) update(ctx context.Context, changes []client.Change, condition op.Condition) error {
	m := s.merger
	call := &client.Call{
		Op: client.OpUpdate, Keyspace: m.Name(), Steps: changes, Update: &client.UpdateOptions{Override: m.Override},
		OnlyMissing: condition.OnlyMissing, IfFingerprint: condition.IfFingerprint, Combine: condition.Combine, Author: author.Restore,
	}
	if m.AwaitReplicas && !s.skipAcks.Load() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, replicationTimeout)
		defer cancel()
		call.Update.Acks = client.AcksAll
	}
	_, err := m.Conn.Call(ctx, call)
	if errors.Is(err, client.ErrWriteConcern) { // the changes were written, but not replicated in time
		s.skipAcks.Store(true)
		return nil
	}
	return err
}

// changeBytes is what client.MaxUpdateBytes counts for each change, besides its strings.
const changeBytes = 32

// fitting returns how many of the first changes fit in one update.
func fitting(changes []client.Change) int {
	bytes := 0
	for i := range changes {
		c := &changes[i]
		bytes += changeBytes + len(c.Key) + len(c.Value)
		for _, field := range c.Path {
			bytes += 1 + len(field)
		}
		if i == client.MaxUpdateChanges || i > 0 && bytes > client.MaxUpdateBytes {
			return i
		}
	}
	return len(changes)
}
