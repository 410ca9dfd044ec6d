// Package consulroute makes a restore or an import follow the prefixes of Consul's keys.
//
// What Consul's clients saw when a file was written is the data to restore: the keys of the strong
// keyspace, and under each moved prefix, those of an eventual keyspace. A [Route] takes each key from
// wherever the file has it, and writes it to wherever its prefix is now. It never writes a fence.
// docs/design/consul-prefix.md lists the cases.
package consulroute

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A Saved is one keyspace of a file.
type Saved struct {
	// Name is the name under which the keyspace is written. The mounts in Description apply only
	// if they have this name.
	Name string
	*describe.Description
	Keys  Keys
	Count int
	// Selected is true if the command writes this keyspace.
	Selected bool
	// NoFlags is true if the file says nothing about flags, so that equal values keep theirs.
	NoFlags bool
	// ExportedAt is the time of an export of this whole keyspace, and zero for any other file.
	ExportedAt time.Time
}

// lacksMoves reports whether s is an export that may not name its Consul prefixes, as one by version 0.5 does not.
func (s *Saved) lacksMoves() bool { return !s.ExportedAt.IsZero() && s.Consul == nil }

// PossibleMoves returns the prefixes of the strong keyspace t that the file may omit without naming
// them. Even the history cannot prove that it does, because the file may come from another cluster.
func (s *Saved) PossibleMoves(ctx context.Context, t *bulk.Target) ([]describe.Mount, error) {
	if t.Strong == nil || !s.lacksMoves() {
		return nil, nil
	}
	mounts, err := describe.MaybeMoved(ctx, t, s.ExportedAt)
	if err != nil {
		return nil, err
	}
	return s.emptyAmong(mounts)
}

// emptyAmong returns the mounts under whose prefix s has no key.
func (s *Saved) emptyAmong(mounts []describe.Mount) (empty []describe.Mount, err error) {
	for _, m := range mounts {
		occupied, err := HasPrefix(s.Keys, m.Prefix)
		if err != nil {
			return nil, err
		}
		if !occupied {
			empty = append(empty, m)
		}
	}
	return empty, nil
}

// moved returns the prefixes that had left a strong keyspace.
func (s *Saved) moved() []describe.Mount {
	return slices.DeleteFunc(slices.Clone(s.Consul), func(m describe.Mount) bool { return m.Strong != s.Name })
}

// A File lists the keyspaces of a backup or an export.
type File []*Saved

func (f File) find(name string) *Saved {
	for _, s := range f {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// Rank returns the position of a saved keyspace among those of a command, which writes the lowest first.
// A prefix then has its mount and its fence before its keys are written.
func Rank(ctx context.Context, t *bulk.Target, saved *describe.Description) int {
	if saved.Mode == client.StrongMode && len(saved.Consul) > 0 {
		return -1
	}
	if t.Strong == nil && !t.Absent {
		info, _ := t.Keyspace.Info(ctx) // Open repeats the call, and reports its error
		if info.ConsulPrefix != "" {
			return 1 // the command may have to create the strong keyspace, which inherits the fence
		}
	}
	return 0
}

// view returns the keys of the strong keyspace s as Consul's clients saw them, except under the
// prefixes that the file lacks, which it returns too.
func (f File) view(s *Saved, mounts []describe.Mount) (keys Keys, absent []describe.Mount) {
	keys = filter(s.Keys, func(k *bulk.KeyState) bool { return k.Owner != managed.Fence })
	for _, m := range mounts {
		if eventual := f.find(m.Keyspace); eventual != nil {
			keys = union(toStrong(eventual.Keys, m.Prefix), keys)
		} else {
			absent = append(absent, m)
		}
	}
	return keys, absent
}

// The reasons for which a Route skips a key.
const (
	unfit    undo.Reason = "its Consul prefix has moved to an eventual keyspace, which stores no locks, reserved names, or keys and values of this size"
	moving   undo.Reason = "its Consul prefix is moving to or from an eventual keyspace; finish that with 'meshkv keyspace set --consul-prefix', and repeat the command"
	notSaved undo.Reason = "the file lacks it, but it may be older than the move of the Consul prefix; 'meshkv del' deletes it"
	onlyCopy undo.Reason = "the file has it only in the frozen copy of a Consul prefix"
)

// A Route leads the keys of one saved keyspace to their places.
type Route struct {
	target *bulk.Target
	saved  *Saved
	want   Keys
	fences bulk.Fences // of target
	// omitted are the prefixes that stay as they are, because the file lacks their keys.
	omitted []string
	// stale are the keys that stay as they are, because the file has only an old copy.
	stale map[string]bool
	// unpruned are the prefixes under which no Consul key is deleted, because the file may have it elsewhere.
	unpruned []string
	// followed are the mounts to whose eventual keyspaces Run writes keys of the strong one.
	followed []consulmount.Mount
}

// Open finds out where the keys of s belong in the keyspace t, and tells the user about those that
// it cannot place. Unless dryRun is true, it mounts the saved prefixes of a new cluster. The
// keyspace t must exist by then, if it is strong.
//
// Open sets t.Flagged. If s was the frozen copy of a prefix that t serves now, Open also changes
// its description so that Consul's clients can still write.
func (f File) Open(ctx context.Context, t *bulk.Target, s *Saved, dryRun bool) (*Route, error) {
	r := &Route{target: t, saved: s, want: s.Keys}
	open := r.openEventual
	if t.Strong != nil || t.Absent && s.Mode == client.StrongMode {
		open = r.openStrong
	}
	if err := open(ctx, f, dryRun); err != nil {
		return nil, fmt.Errorf("follow the Consul prefix: %w", err)
	}
	return r, nil
}

// Run merges the saved keys into the keyspace with m. have yields its current keys.
func (r *Route) Run(ctx context.Context, m *bulk.Merger, have Keys) error {
	stays := func(k *bulk.KeyState) bool {
		return !isUnder(k.Key, r.omitted) && !r.stale[k.Key] && !r.fences.Protect(k.Key)
	}
	if len(r.unpruned) > 0 {
		have = withoutUnsaved(have, r.want, r.unpruned)
	}
	return m.Run(ctx, filter(have, stays), r.target.Storable(filter(r.want, stays)), r.saved.Count)
}

// Partial reports whether Run leaves out keys without counting them.
func (r *Route) Partial() bool { return len(r.omitted)+len(r.stale)+len(r.unpruned) > 0 }

// FollowOptions configure [Route.Follow].
type FollowOptions struct {
	// Override means that no setting stops the writes.
	Override bool
	// SkipOccupied leaves an eventual keyspace that has keys unchanged, with a warning.
	SkipOccupied bool
	// Overwrite is how that warning names the option that overwrites the keys.
	Overwrite string
}

// errOccupied means that follow has skipped a keyspace; see FollowOptions.SkipOccupied.
var errOccupied = errors.New("the keyspace has keys")

// Follow writes the keys whose prefix has moved out of the keyspace since they were saved. It uses
// the options of m, and adds to its counts.
func (r *Route) Follow(ctx context.Context, m *bulk.Merger, o FollowOptions) error {
	if len(r.fences) == 0 {
		return nil
	}
	skips := r.target.SkipList(m.DryRun)
	defer skips.Close()
	counts := make(map[string]int) // of the keys to write, by prefix
	for k, err := range r.want {
		if err != nil {
			return err
		}
		i := slices.IndexFunc(r.fences, func(f bulk.Fence) bool { return strings.HasPrefix(k.Key, f.Prefix) })
		switch {
		case i < 0:
		case r.fences[i].Phase != consulmount.InEventual:
			m.Left++
			skips.Add(k.Key, moving)
		case !fits(&k, r.fences[i].Mount(r.target.Name())):
			m.Left++
			skips.Add(k.Key, unfit)
		default:
			counts[r.fences[i].Prefix]++
		}
	}
	for _, mount := range r.followed {
		count := counts[mount.Prefix]
		if count == 0 && !m.Exact {
			continue
		}
		switch err := r.follow(ctx, m, mount, o); {
		case errors.Is(err, errOccupied):
			m.Left += count
			r.target.Conn.Notef("warning: %s: skipped the keys under %q, because keyspace %s serves that Consul prefix now, and has keys; to overwrite them, repeat the command with %s",
				mount.Strong, mount.Prefix, mount.Keyspace, o.Overwrite)
		case errors.Is(err, client.ErrDenied) && count == 0:
			r.target.Conn.Notef("%s: deleted no key under %q, because those are in keyspace %s: %v", mount.Strong, mount.Prefix, mount.Keyspace, err)
		case err != nil:
			return fmt.Errorf("write the keys under %q to keyspace %s: %w", mount.Prefix, mount.Keyspace, err)
		}
	}
	return nil
}

// follow merges the keys of one mount into its eventual keyspace. That keyspace may have had keys of
// its own before the move, so follow deletes only under a prefix that the command names.
func (r *Route) follow(ctx context.Context, m *bulk.Merger, mount consulmount.Mount, o FollowOptions) error {
	inner, named := strings.CutPrefix(r.target.Prefix, mount.Prefix)
	if !named {
		inner = ""
	}
	t, err := r.target.Conn.OpenPrefix(ctx, mount.Keyspace, inner)
	if err != nil {
		return err
	}
	if _, err := servedPrefix(ctx, t); err != nil {
		return err
	}
	if o.SkipOccupied {
		if occupied, err := t.HasKeys(ctx, ""); err != nil || occupied {
			return cmp.Or(err, errOccupied)
		}
	}
	t.Conn.Notef("%s: the keys under %q go to keyspace %s, which serves that Consul prefix now", mount.Strong, mount.Prefix, mount.Keyspace)
	skips := t.SkipList(m.DryRun)
	defer skips.Close()
	follower := bulk.Merger{Target: t, Exact: m.Exact, OnlyMissing: m.OnlyMissing, Override: o.Override && t.HasSettings(), DryRun: m.DryRun}
	if m.OnlyMissing && o.SkipOccupied {
		follower.Combine = new(undo.Combine)
	}
	follower.Skip = func(have, want bulk.KeyState, _ []client.Change) bool {
		keep := len(want.Changes) == 0 && (!named || !isConsulKey(&have))
		if keep && isConsulKey(&have) {
			skips.Add(have.Key, notSaved)
		}
		return keep
	}
	have := filter(t.Keys(ctx, 0), func(k *bulk.KeyState) bool { return !consulmount.IsForeign(k.Key) })
	err = follower.Run(ctx, have, t.Storable(toEventual(r.want, mount)), r.saved.Count)
	m.Put += follower.Put
	m.Deleted += follower.Deleted
	m.Equal += follower.Equal
	m.Left += follower.Left
	m.Applied += follower.Applied
	m.Expired += follower.Expired
	return err
}
