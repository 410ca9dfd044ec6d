package backup

import (
	"cmp"
	"context"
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
	"github.com/meshkv/meshkv/keyspace"
)

// A replicaSet holds the cells that the nodes have kept of a removed keyspace. It has no replicas if all nodes had the same state.
type replicaSet struct {
	base     string              // the state that chooseBase has found, if any
	further  []string            // the states that are not in baseline
	baseline []*original.Replica // those whose writes the target has got
	all      []*original.Replica
	partial  bool // a replica that an earlier restore has merged is unavailable, so baseline is not what the target has got
	close    func()
}

// openReplicaSet fetches the cells, and warns of the nodes that it lacks. If earlier is set, the baseline is what
// earlier restores have merged. Otherwise it is the copy.
func (r *removedRestore) openReplicaSet(ctx context.Context, earlier bool) (*replicaSet, error) {
	set := &replicaSet{close: func() {}}
	var absent []string
	var replicas map[string]*original.Replica
	base, ok := r.chooseBase(earlier)
	if ok {
		set.base = base.Name.State()
	}
	diverged := ok && slices.ContainsFunc(r.cellFiles(), func(f original.File) bool { return f.Name.State() != set.base })
	if diverged {
		replicas, absent, set.close = r.openReplicas(ctx, base)
	}
	missing := func(state string) bool { return replicas[state] == nil && (diverged || state != set.base) }
	if merged := r.kept.Merged; earlier && len(merged) > 0 {
		set.partial = !slices.Contains(merged, set.base) || slices.ContainsFunc(merged, missing)
	}
	r.warnOfAbsent(absent, set.partial && !r.opts.LateWrites)
	if set.partial && r.opts.LateWrites && !r.opts.AllowStale {
		set.close()
		return nil, &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("an earlier restore of %s has merged the writes of a node that does not answer now; start it. "+
			"If it is gone permanently, use %s, which may repeat those writes and so bring deleted keys back", r.removed.Name, r.opts.Names.AllowStale)}
	}
	for state, replica := range replicas {
		switch {
		case state == set.base || earlier && slices.Contains(r.kept.Merged, state):
			set.baseline = append(set.baseline, replica)
		case set.partial && !r.opts.LateWrites: // it may have the absent replica's writes too, which would be applied again
			continue
		default:
			set.further = append(set.further, state)
		}
		set.all = append(set.all, replica)
	}
	return set, nil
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

// chooseBase returns a file with all cells whose writes the target has got, from the copy or from an earlier restore.
// If there is none, it warns.
func (r *removedRestore) chooseBase(earlier bool) (original.File, bool) {
	files, writes := r.cellFiles(), r.writes
	whole := slices.DeleteFunc(slices.Clone(files), func(f original.File) bool { return !f.Name.Whole() || f.Saving })
	if earlier {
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

// warnOfAbsent names the given nodes, and those that have not listed their files. partial is set if this
// restore writes keys without a replica that an earlier one has merged.
func (r *removedRestore) warnOfAbsent(nodes []string, partial bool) {
	absent := nodeList(slices.Concat(nodes, r.kept.Unreached, r.kept.Pending))
	addLate, until := r.command(" --late-writes"), display.Timestamp(r.removed.Until)
	switch {
	case partial:
		r.conn.Notef("warning: an earlier restore of %s has merged a replica that is unavailable now, so this one adds no late writes, and may omit keys or leave old values and deleted keys. "+
			"Start %s, and run %s before %s. That does not correct every key, so then compare all keys with those of %s. If the replica is gone permanently, --late-writes needs %s",
			r.removed.Name, cmp.Or(absent, "that replica's node"), addLate, until, restoreCommand(r.removed, " --as NAME"), r.opts.Names.AllowStale)
	case absent != "":
		r.conn.Notef("warning: %s may have writes to %s that no other node had; once they are reachable, run %s before %s", absent, r.removed.Name, addLate, until)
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
	return bulk.GroupByKey(mergedChanges(replicas, time.Now()))
}

// mergedChanges yields the changes that create those keys, one key at a time. Each key has its value
// at the first of the given times at which it has one.
func mergedChanges(replicas []*original.Replica, times ...time.Time) iter.Seq2[[]client.Change, error] {
	merged := original.Merge(replicas)
	return func(yield func([]client.Change, error) bool) {
		for cells, err := range merged {
			var changes []client.Change
			for _, at := range times {
				if err == nil && len(changes) == 0 {
					changes, err = keyspace.Undo{}.Changes(slices.Clone(cells), at.UnixMilli()) // it filters in place
				}
			}
			if (len(changes) > 0 || err != nil) && !yield(changes, err) {
				return
			}
		}
	}
}

// survivingChanges yields the changes that create the keys of the baseline, except the keys that a further replica has deleted.
// Writing such a key would replace a client's value with one that addLateWrites then deletes.
// Like the copy, the changes include the keys that have expired since removedAt, so that the restore counts them.
func (s *replicaSet) survivingChanges(removedAt time.Time) iter.Seq2[[]client.Change, error] {
	now := time.Now()
	deleted := exceptKeys(mergedChanges(s.baseline, now), mergedChanges(s.all, now))
	return exceptKeys(mergedChanges(s.baseline, now, removedAt), deleted)
}

// exceptKeys yields the changes of the keys that are not in omit. Both sequences have one key at a time.
func exceptKeys(keys, omit iter.Seq2[[]client.Change, error]) iter.Seq2[[]client.Change, error] {
	return func(yield func([]client.Change, error) bool) {
		for both, err := range bulk.Join(keys, omit, func(changes *[]client.Change) string { return (*changes)[0].Key }) {
			if err != nil {
				yield(nil, err)
				return
			}
			if both[1] == nil && !yield(*both[0], nil) {
				return
			}
		}
	}
}
