package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/keyspace"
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
	base, ok := r.chooseBase()
	if !ok {
		r.warnOfAbsent(nil)
		return nil
	}
	var absent []string
	var replicas map[string]*original.Replica
	if slices.ContainsFunc(r.cellFiles(), func(f original.File) bool { return f.Name.State() != base.Name.State() }) {
		var closeFiles func()
		replicas, absent, closeFiles = r.openReplicas(ctx, base)
		defer closeFiles()
	}
	r.warnOfAbsent(absent)
	missing := func(state string) bool { return state != base.Name.State() && replicas[state] == nil }
	if r.opts.LateWrites && !r.opts.AllowStale && slices.ContainsFunc(r.kept.Merged, missing) {
		return &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("an earlier restore of %s has merged the writes of a node that does not answer now; start it. "+
			"If it is gone permanently, use %s, which may repeat those writes and so bring deleted keys back", r.removed.Name, r.opts.Names.AllowStale)}
	}
	// A full restore that keeps the keys of an earlier one has a different baseline for those than for the keys that it has just
	// written. It only repeats the earlier merge, and leaves further replicas to --late-writes.
	repeated := !r.opts.LateWrites && len(r.kept.Merged) > 0 && report.State == StateOccupied && r.opts.Wins == WinsMissing
	var baseline, all []*original.Replica
	states := []string{base.Name.State()} // the base is recorded first, because the others need it
	for state, replica := range replicas {
		switch merged := slices.Contains(r.kept.Merged, state); {
		case state == states[0] || r.opts.LateWrites && merged:
			baseline = append(baseline, replica)
		case repeated && !merged:
			continue
		default:
			states = append(states, state)
		}
		all = append(all, replica)
	}
	if len(replicas) > 1 && len(r.unmergedNodes()) == 0 {
		r.conn.Notef("%s: an earlier restore has merged the same replicas, and listed any keys that it skipped; to read the merged keys, run %s", t.Name(), restoreCommand(r.removed, " --as NAME"))
	}
	if len(states) > 1 {
		err = r.mergeLateWrites(ctx, t, mergedKeys(baseline), mergedKeys(all), repeated, report)
	}
	if repeated {
		r.warnOfUnmerged()
	}
	if err != nil || r.opts.DryRun || repeated {
		return err
	}
	return r.recordMerged(ctx, states...)
}

// unmergedNodes returns the nodes that have kept a state which no restore has merged.
func (r *removedRestore) unmergedNodes() (nodes []string) {
	for _, f := range r.cellFiles() {
		if !slices.Contains(r.kept.Merged, f.Name.State()) {
			nodes = append(nodes, f.Node)
		}
	}
	return nodes
}

// mergeLateWrites writes the difference between baseline and merged. repeated is true if an earlier restore has done so,
// and the keys still have its result. That restore has listed the keys that it skipped.
func (r *removedRestore) mergeLateWrites(ctx context.Context, t *bulk.Target, baseline, merged iter.Seq2[bulk.KeyState, error], repeated bool, report *KeyspaceReport) error {
	if r.opts.LateWrites { // otherwise run does this
		finish := r.record(ctx)
		defer finish()
	}
	have := t.Contents(ctx)
	if r.opts.DryRun && !r.opts.LateWrites {
		have = baseline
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
		if changed && !repeated {
			skips.Add(key, r.changedReason(&late, &want))
		}
		return changed
	}
	err := errors.Join(m.Run(ctx, have, merged, r.part.Count.Keys), lateErr)
	report.addCounts(&m)
	if n := m.Put + m.Deleted; n > 0 {
		r.conn.Notef("%s: merged late writes to %s from other replicas", t.Name(), display.Keys(n))
	}
	return err
}

// changedReason explains why a key lacks the late writes that turn its baseline into merged.
func (r *removedRestore) changedReason(baseline, merged *bulk.KeyState) undo.Reason {
	const skipped = "it has a late write, but has changed since the removal; "
	const unless = "unless the writer's log says \"moved this node's writes\" or an earlier restore has applied it"
	before, wasCounter := counterValue(baseline)
	after, isCounter := counterValue(merged)
	if wasCounter && isCounter && before != after {
		return undo.Reason(fmt.Sprintf("%sthe write takes the counter from %d to %d, so add the difference, %s", skipped, before, after, unless))
	}
	return undo.Reason(skipped + "to read that write, run " + restoreCommand(r.removed, " --as NAME") + ". The key lacks it, " + unless)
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

// cellFiles returns the files of cells, first those with all cells, and of these first the most recent.
func (r *removedRestore) cellFiles() []original.File {
	files := slices.DeleteFunc(slices.Clone(r.kept.Files), func(f original.File) bool { return f.Name.State() == "" })
	rank := func(f original.File) uint64 {
		if !f.Name.Whole() {
			return 0
		}
		return f.Writes + 1
	}
	slices.SortStableFunc(files, func(a, b original.File) int { return cmp.Compare(rank(b), rank(a)) })
	return files
}

// chooseBase returns a file with all cells whose writes the target has got. If there is none, it warns.
func (r *removedRestore) chooseBase() (original.File, bool) {
	files, writes := r.cellFiles(), r.writes
	whole := slices.DeleteFunc(slices.Clone(files), func(f original.File) bool { return !f.Name.Whole() || f.Saving })
	if r.opts.LateWrites {
		if i := slices.IndexFunc(whole, func(f original.File) bool { return slices.Contains(r.kept.Merged, f.Name.State()) }); i >= 0 {
			return whole[i], true
		}
		// Version 0.5 records no restore. It has had at least the writes of the oldest current replica.
		for _, f := range r.kept.Files {
			if (f.Name == original.Copy || f.Name.Whole()) && !f.Saving && f.Writes >= r.removed.Writes {
				writes = min(writes, f.Writes)
			}
		}
	}
	if i := slices.IndexFunc(whole, func(f original.File) bool { return f.Writes == writes }); i >= 0 {
		return whole[i], true
	}
	r.warnOfUnmergeable(files, writes)
	return original.File{}, false
}

// openReplicas fetches the files of cells, one for each state that a replica had. It returns none if it
// cannot read base, and names the nodes whose files it omits.
func (r *removedRestore) openReplicas(ctx context.Context, base original.File) (byState map[string]*original.Replica, absent []string, closeFiles func()) {
	defer r.conn.ShowProgress("")
	var open []*os.File
	closeFiles = func() {
		for _, f := range open {
			f.Close()
		}
	}

	// Of the files with one state, one with all cells is needed at most, and late cells suffice otherwise.
	files, baseState := r.cellFiles(), base.Name.State()
	byState = make(map[string]*original.Replica)
	stale := true
	for _, f := range files {
		state := f.Name.State()
		if byState[state] != nil || state == baseState && !f.Name.Whole() {
			continue
		}
		if f.Saving || stale && !f.Name.Whole() { // late cells are relative to writes that a stale replica lacks
			absent = append(absent, f.Node)
			continue
		}
		contents, err := r.input(ctx, f).Open()
		var replica *original.Replica
		if err == nil {
			open = append(open, contents)
			replica, err = original.ReadCells(contents)
		}
		if err != nil {
			r.conn.Notef("warning: cannot read the writes that %s has kept: %s", f.Node, display.Printable(err.Error()))
			absent = append(absent, f.Node)
			continue
		}
		byState[state] = replica
		stale = stale && f.Writes < r.removed.Writes
	}
	if byState[baseState] == nil {
		return nil, absent, closeFiles
	}
	return byState, absent, closeFiles
}

// warnOfAbsent names the given nodes, and those that have not listed their files.
func (r *removedRestore) warnOfAbsent(nodes []string) {
	nodes = slices.Concat(nodes, r.kept.Unreached, r.kept.Pending)
	if len(nodes) > 0 {
		r.conn.Notef("warning: %s may have writes to %s that no other node had; once they are reachable, run %s before %s",
			nodeList(nodes), r.removed.Name, r.command(" --late-writes"), display.Timestamp(r.removed.Until))
	}
}

// warnOfUnmerged names the nodes whose writes a repeated restore omits.
func (r *removedRestore) warnOfUnmerged() {
	if nodes := r.unmergedNodes(); len(nodes) > 0 {
		r.conn.Notef("warning: %s may have writes to %s that the earlier restore lacked; to add them, run %s before %s",
			nodeList(nodes), r.removed.Name, r.command(" --late-writes"), display.Timestamp(r.removed.Until))
	}
}

// warnOfUnmergeable names the nodes with files of cells, if the copy comes without its own.
func (r *removedRestore) warnOfUnmergeable(files []original.File, writes uint64) {
	var nodes []string
	for _, f := range files {
		if !f.Name.Whole() || f.Writes != writes {
			nodes = append(nodes, f.Node)
		}
	}
	if len(nodes) > 0 {
		r.conn.Notef("warning: %s may have writes to %s that cannot be merged, because the node with the best copy runs version 0.5 or was short of space", nodeList(nodes), r.removed.Name)
	}
}

func nodeList(nodes []string) string {
	const maxNamed = 10
	slices.Sort(nodes)
	nodes = slices.Compact(nodes)
	list := strings.Join(nodes[:min(len(nodes), maxNamed)], ", ")
	if len(nodes) > maxNamed {
		list += fmt.Sprintf(" and %d more nodes", len(nodes)-maxNamed)
	}
	return list
}

// mergedKeys yields the keys that the replicas have together.
func mergedKeys(replicas []*original.Replica) iter.Seq2[bulk.KeyState, error] {
	merged, nowMs := original.Merge(replicas), time.Now().UnixMilli()
	return bulk.GroupByKey(func(yield func([]client.Change, error) bool) {
		for cells, err := range merged {
			var changes []client.Change
			if err == nil {
				changes, err = keyspace.Undo{}.Changes(cells, nowMs)
			}
			if !yield(changes, err) {
				return
			}
		}
	})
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
