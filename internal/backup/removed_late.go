package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
	"github.com/meshkv/meshkv/keyspace"
)

// A *late write* is a write to an eventual keyspace that some replica had, but the copy lacks.

// addLateWrites merges the cells that all replicas have kept, and applies the difference from the copy to the
// keys that still have the copy's value. That gives the same result during a restore and after it.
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
	replicas, closeFiles := r.openReplicas(ctx)
	defer closeFiles()
	if len(replicas) == 0 {
		return ctx.Err()
	}
	have, copied, merged := t.Contents(ctx), bulk.GroupByKey(r.part.Changes()), mergedKeys(replicas)
	if r.opts.DryRun && !r.opts.LateWrites {
		have = copied
	}
	// The cursor has the copy's state of each key that has a late write.
	next, stop := iter.Pull2(changedKeys(copied, merged))
	defer stop()
	late, lateErr, more := next()
	skips := t.SkipList(r.opts.DryRun)
	defer skips.Close()
	changedSince := undo.Reason("it has a late write, but has changed since the removal; to read that write, run " + restoreCommand(r.removed, " --as NAME"))
	m := bulk.Merger{Target: t, Exact: true, Override: t.HasSettings(), DryRun: r.opts.DryRun}
	m.Skip = func(have, want bulk.KeyState, changes []client.Change) bool {
		key := max(have.Key, want.Key)
		for more && lateErr == nil && late.Key < key {
			late, lateErr, more = next()
		}
		if lateErr != nil || late.Key != key || len(changes) == 0 {
			return true
		}
		changed := have.Differs(&late, time.Now())
		if changed {
			skips.Add(key, changedSince)
		}
		return changed
	}
	err = errors.Join(m.Run(ctx, have, merged, r.part.Count.Keys), lateErr)
	report.addCounts(&m)
	if n := m.Put + m.Deleted; n > 0 {
		r.conn.Notef("%s: merged late writes to %s from other replicas", t.Name(), display.Keys(n))
	}
	return err
}

// openReplicas fetches the files of cells, one for each state that a replica had. It returns none if they
// can add nothing to the copy, and warns of the nodes whose writes stay missing.
func (r *removedRestore) openReplicas(ctx context.Context) (replicas []*original.Replica, closeFiles func()) {
	defer r.conn.ShowProgress("")
	var open []*os.File
	closeFiles = func() {
		for _, f := range open {
			f.Close()
		}
	}
	absent := slices.Concat(r.kept.Unreached, r.kept.Pending)
	defer func() { r.warnOfAbsent(absent) }()

	// Of the files with one state, one with all cells is needed at most, and late cells suffice otherwise.
	files := slices.DeleteFunc(slices.Clone(r.kept.Files), func(f original.File) bool { return f.Name.State() == "" })
	isBase := func(f original.File) bool { return f.Name.Whole() && f.Writes == r.writes && !f.Saving }
	base := slices.IndexFunc(files, isBase)
	if base < 0 {
		r.warnOfUnmergeable(files)
		return nil, closeFiles
	}
	baseState := files[base].Name.State()
	if !slices.ContainsFunc(files, func(f original.File) bool { return f.Name.State() != baseState }) {
		return nil, closeFiles
	}
	fetched := make(map[string]bool) // by state
	stale := r.writes < r.removed.Writes
	for _, f := range slices.Concat(files[base:], files[:base]) {
		state := f.Name.State()
		if fetched[state] || state == baseState && !f.Name.Whole() {
			continue
		}
		if f.Saving || stale && !f.Name.Whole() { // late cells are relative to writes that a stale copy lacks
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
		replicas, fetched[state] = append(replicas, replica), true
	}
	if !fetched[baseState] {
		return nil, closeFiles
	}
	return replicas, closeFiles
}

func (r *removedRestore) warnOfAbsent(nodes []string) {
	if len(nodes) > 0 {
		r.conn.Notef("warning: %s may have writes to %s that no other node had; once they are reachable, run %s before %s",
			nodeList(nodes), r.removed.Name, r.command(" --late-writes"), display.Timestamp(r.removed.Until))
	}
}

// warnOfUnmergeable names the nodes with files of cells, if the copy comes without its own.
func (r *removedRestore) warnOfUnmergeable(files []original.File) {
	var nodes []string
	for _, f := range files {
		if !f.Name.Whole() || f.Writes != r.writes {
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
