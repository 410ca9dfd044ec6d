package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A *late write* is a write to an eventual keyspace that some replica had, but the copy lacks.

// addLateChanges adds the late writes, and then the late changes of settings.
func (r *removedRestore) addLateChanges(ctx context.Context, report *KeyspaceReport) error {
	late := r.kept.LateSettings
	if err := r.addLateWrites(ctx, report); err != nil || late == nil {
		return err
	}
	if r.opts.LateWrites && r.kept.SettingsMerged { // a full restore may have applied the removal's settings again
		return nil
	}
	if err := r.addLateSettings(ctx, *late); err != nil || r.opts.DryRun {
		return err
	}
	return r.recordMerged(ctx, original.SettingsState(*late))
}

// addLateSettings applies late, unless the target has settings of its own.
func (r *removedRestore) addLateSettings(ctx context.Context, late client.KeyspaceSettings) error {
	t, err := r.conn.Open(ctx, r.name())
	if err != nil || t.Settings == late && !r.opts.DryRun {
		return err
	}
	text, _ := json.Marshal(late) // settings always marshal
	keepsOwn := t.Settings != r.removed.Settings || r.isDeliberate(client.ModeEventual) && (r.opts.Wins != "" || r.opts.LateWrites)
	switch {
	case r.opts.DryRun:
		r.conn.Notef("%s: a node that was cut off had changed the settings to %s", t.Name(), text)
		return nil
	case keepsOwn && r.opts.Wins != WinsBackup:
		r.conn.Notef("%s: it keeps its current settings, although a node that was cut off had changed them to %s", t.Name(), text)
		return nil
	}
	r.conn.Notef("%s: a node that was cut off had changed the settings, so they are now %s; those that are not listed have their defaults", t.Name(), text)
	description := describe.Description{Mode: string(client.ModeEventual), Settings: late}
	_, err = description.Apply(ctx, t, describe.ApplyOptions{Settings: describe.Replace, WriteKeys: func() error { return nil }})
	return err
}

// recordMerged keeps a later restore from repeating the changes of the given states.
func (r *removedRestore) recordMerged(ctx context.Context, states ...string) error {
	for _, state := range states {
		if _, err := r.conn.Call(ctx, &client.Call{Op: client.OpRecordCopy, Keyspace: r.removed.Name, Key: r.targetPath() + "/" + state}); err != nil {
			return fmt.Errorf("record which writes are restored: %w; run %s", err, r.command(" --late-writes"))
		}
	}
	return nil
}

// addLateWrites merges the cells that all replicas have kept, and applies the difference from the *baseline*
// to the keys that still have the baseline's value. The baseline is the merge of the states whose writes the
// target has already got, so no late write is applied twice.
func (r *removedRestore) addLateWrites(ctx context.Context, report *KeyspaceReport) error {
	t, err := r.conn.Open(ctx, r.name())
	switch {
	case err != nil:
		return err
	case r.removed.Mode != client.ModeEventual:
		return usererr.Usagef("the removed keyspace %s was strong, so it has no late writes", r.removed.Name)
	case r.opts.LateWrites && (t.Absent || t.Strong != nil):
		return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("%s has not been restored; run %s, which includes the late writes", t.Name(), r.command(""))}
	}
	set := r.replicas
	if set == nil {
		if set, err = r.openReplicaSet(ctx, r.opts.LateWrites); err != nil {
			return err
		}
		defer set.close()
	}
	if set.base == "" || set.partial && r.opts.Wins == WinsMissing { // the kept keys may lack the base's writes, so it must not be recorded
		return nil
	}
	if len(set.further) > 0 {
		err = r.mergeLateWrites(ctx, t, mergedKeys(set.baseline), mergedKeys(set.all), report)
	} else if len(set.all) > 1 && !set.partial {
		r.conn.Notef("%s: an earlier restore has merged the same replicas, and listed any keys that it skipped; to read the merged keys, run %s", t.Name(), restoreCommand(r.removed, " --as NAME"))
	}
	if err != nil || r.opts.DryRun {
		return err
	}
	return r.recordMerged(ctx, slices.Insert(set.further, 0, set.base)...) // the others need the base
}

// substituteBaseline makes the restore write the surviving keys of the baseline instead of the copy. After an
// earlier restore, the keys that this one writes and those that it keeps then have the same baseline for addLateWrites.
// With WinsBackup, a key that has a late delete does not replace a client's value.
func (r *removedRestore) substituteBaseline(ctx context.Context) error {
	repeated := len(r.kept.Merged) > 0
	if r.removed.Mode != client.ModeEventual || !repeated && r.opts.Wins != WinsBackup {
		return nil
	}
	t, err := r.conn.Open(ctx, r.name())
	if err == nil && !t.Absent {
		err = r.checkWins(ctx, t)
	}
	if errors.Is(err, client.ErrConflict) { // restoreCopy refuses or skips the keyspace
		return nil
	} else if err != nil {
		return err
	}
	if r.replicas, err = r.openReplicaSet(ctx, repeated); err == nil && len(r.replicas.baseline) > 0 {
		r.part.substitute = r.replicas.survivingChanges(r.removed.At)
	}
	return err
}

// mergeLateWrites writes the difference between baseline and merged.
func (r *removedRestore) mergeLateWrites(ctx context.Context, t *bulk.Target, baseline, merged iter.Seq2[bulk.KeyState, error], report *KeyspaceReport) error {
	if r.opts.LateWrites { // otherwise run does this
		finish := r.record(ctx)
		defer finish()
	}
	have := t.Contents(ctx)
	if r.opts.DryRun && !r.opts.LateWrites {
		have = r.predictKeys(have)
	}
	// The cursor has the baseline's state of each key that has a late write.
	next, stop := iter.Pull2(changedKeys(baseline, merged))
	defer stop()
	late, lateErr, more := next()
	skips := t.SkipList(true) // a later dry run would find these writes merged
	defer skips.Close()
	m := bulk.Merger{Target: t, Exact: true, Override: t.HasSettings(), DryRun: r.opts.DryRun}
	m.Skip = func(have, want bulk.KeyState, changes []client.Change) bool {
		key := max(have.Key, want.Key)
		for more && lateErr == nil && late.Key < key {
			late, lateErr, more = next()
		}
		if lateErr != nil || late.Key != key {
			return true
		}
		if len(changes) == 0 && !accumulates(want.Kind) {
			return true
		}
		changed := have.Differs(&late, time.Now())
		if changed {
			skips.Add(key, r.changedReason(&late, &want))
		}
		return changed
	}
	m.IfChanged = func(want *bulk.KeyState) undo.Reason { return r.changedReason(&late, want) }
	err := errors.Join(m.Run(ctx, have, merged, r.part.Count.Keys), lateErr)
	report.addCounts(&m)
	if n := m.Put + m.Deleted; n > 0 {
		verb := "merged"
		if r.opts.DryRun {
			verb = "would merge"
		}
		r.conn.Notef("%s: %s late writes to %s from other replicas", t.Name(), verb, display.Keys(n))
	}
	return err
}

// predictKeys yields the keys that a target would have after restoreCopy, given those that it has now.
func (r *removedRestore) predictKeys(have iter.Seq2[bulk.KeyState, error]) iter.Seq2[bulk.KeyState, error] {
	return func(yield func(bulk.KeyState, error) bool) {
		for both, err := range bulk.Join(have, bulk.GroupByKey(r.part.Changes()), func(k *bulk.KeyState) string { return k.Key }) {
			if err != nil {
				yield(bulk.KeyState{}, err)
				return
			}
			winner, loser := both[0], both[1]
			if r.opts.Wins == WinsBackup {
				winner, loser = loser, winner
			}
			if !yield(*cmp.Or(winner, loser), nil) {
				return
			}
		}
	}
}

// changedReason explains why a key lacks the late writes that turn its baseline into merged.
func (r *removedRestore) changedReason(baseline, merged *bulk.KeyState) undo.Reason {
	const skipped = "it has a late write, but has changed since the removal"
	before, wasCounter := counterValue(baseline)
	after, isCounter := counterValue(merged)
	// A first restore does not write a deleted counter over a client's, which has therefore never had the baseline's value.
	recreated := len(merged.Changes) == 0 && len(r.kept.Merged) == 0 && !r.opts.LateWrites
	if !wasCounter || !isCounter || before == after || recreated { // a node moves no removals, so its log proves nothing here
		return undo.Reason(skipped + ", so it may lack that write; to compare, run " + restoreCommand(r.removed, " --as NAME"))
	}
	reason := fmt.Sprintf("%s; the write takes the counter from %d to %d, so add the difference, "+
		"unless the writer's log says \"moved this node's writes\" or an earlier restore has applied it", skipped, before, after)
	if r.opts.Wins == WinsMissing { // the copy's restore may have advised that
		reason += ". The value that --as NAME restores includes the difference"
	}
	return undo.Reason(reason)
}

// counterValue returns the value of a counter, or 0 for a missing key. ok is false for any other key.
func counterValue(k *bulk.KeyState) (n int64, ok bool) {
	if len(k.Changes) == 0 {
		return 0, true
	}
	return k.Changes[0].N, k.Kind == client.TypeCounter
}

// accumulates reports whether a repeated write changes a key of this type again. Such a key can lack a late write
// although it has the merged value, because a client has made an equal write.
func accumulates(kind client.Type) bool {
	return kind == client.TypeCounter || kind == client.TypeBounded || kind == client.TypeLog
}

// errStopped ends a comparison whose reader has stopped.
var errStopped = errors.New("stopped")

// changedKeys yields the earlier state of each key that differs. A state without changes has only its key.
func changedKeys(before, after iter.Seq2[bulk.KeyState, error]) iter.Seq2[bulk.KeyState, error] {
	return func(yield func(bulk.KeyState, error) bool) {
		err := bulk.Compare(before, after, func(was, is bulk.KeyState, now time.Time) error {
			changed := was.Differs(&is, now)
			was.Key = max(was.Key, is.Key)
			if changed && !yield(was, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopped) {
			yield(bulk.KeyState{}, err)
		}
	}
}
