package consulroute

import (
	"context"
	"errors"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// openStrong is File.Open for a strong keyspace.
func (r *Route) openStrong(ctx context.Context, f File, dryRun bool) (err error) {
	t := r.target
	if t.Strong == nil { // a dry run has not created it
		r.fences, err = describe.InheritedFences(ctx, t.Conn, t.Name())
	} else {
		r.fences, err = t.Fences(ctx, 0)
	}
	if err != nil {
		return err
	}
	possible, err := r.saved.PossibleMoves(ctx, t)
	if err != nil {
		return err
	}
	for _, m := range possible {
		r.omitPossible(ctx, f, m)
	}
	if len(possible) == 0 && len(r.fences) == 0 {
		r.warnOfUnnamedMoves(f)
	}
	var returned []describe.Mount // the prefixes that are no longer where the file has them
	for _, m := range r.saved.moved() {
		eventual := f.find(m.Keyspace)
		selected := eventual != nil && eventual.Selected
		mounted, err := r.mount(ctx, m, selected, dryRun)
		switch {
		case err != nil:
			return err
		case !mounted:
			returned = append(returned, m)
		case !selected:
			r.noteUnselected(ctx, m)
		}
	}
	for _, m := range t.Unfenced(ctx) {
		if !r.fences.Protect(m.Prefix) && !slices.ContainsFunc(r.saved.moved(), isAt(m)) { // r.mount has handled the saved mounts
			t.Conn.Notef("warning: Consul's clients will not see any keys that this writes under %q, and you may have to delete those before the following repair: %s", m.Prefix, bulk.DescribeUnfenced(m))
		}
	}
	var absent []describe.Mount
	r.want, absent = f.view(r.saved, returned)
	for _, m := range returned {
		if !slices.Contains(absent, m) {
			t.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which does not serve that Consul prefix here", m.Strong, m.Prefix, m.Keyspace)
			continue
		}
		r.omitted = append(r.omitted, m.Prefix)
		t.Conn.Notef("warning: %s: skipped the keys under %q, because they were in the eventual keyspace %s, which the file lacks; load an export of it with 'meshkv import %s FILE'",
			m.Strong, m.Prefix, m.Keyspace, display.ShellQuote(m.Strong+"/"+m.Prefix))
	}
	for _, fence := range r.fences {
		mount, eventual := fence.Mount(t.Name()), f.find(fence.Keyspace)
		hasOwnRoute := eventual != nil && eventual.Selected || slices.ContainsFunc(r.saved.moved(), isAt(mount))
		unknown := slices.ContainsFunc(possible, func(m describe.Mount) bool { return m.Prefix == fence.Prefix })
		if fence.Phase == consulmount.InEventual && !hasOwnRoute && !unknown && consulmount.Overlaps(fence.Prefix, t.Prefix) {
			r.followed = append(r.followed, mount)
		}
	}
	return nil
}

// noteUnselected tells the user that the command does not write the eventual keyspace of m.
func (r *Route) noteUnselected(ctx context.Context, m describe.Mount) {
	c := r.target.Conn
	if info, err := client.NewKeyspace(c, m.Keyspace).Info(ctx); err == nil && info.ConsulPrefix == m.Prefix {
		c.Notef("%s: the keys under %q stay as they are in the eventual keyspace %s, which serves them", m.Strong, m.Prefix, m.Keyspace)
		return
	}
	c.Notef("%s: skipped the keys under %q, because they are in the eventual keyspace %s; restore that keyspace too", m.Strong, m.Prefix, m.Keyspace)
}

// warnOfUnnamedMoves warns about a file that may have Consul keys in an eventual keyspace without saying
// so. It is for a cluster that knows of no such move, and may not be the one that has written the file.
func (r *Route) warnOfUnnamedMoves(f File) {
	s := r.saved
	if s.Name == consulmount.DefaultStrong && s.lacksMoves() && slices.ContainsFunc(f, func(other *Saved) bool { return other.Mode != client.StrongMode }) {
		r.target.Conn.Notef("%s: an export by version 0.5 does not say whether a Consul prefix had moved to an eventual keyspace; if one had, Consul's clients see its keys only after '%s'",
			s.Name, consulmount.MoveCommand("KS", s.Name, "PREFIX/"))
	}
}

// omitPossible leaves a prefix alone that may have been in an eventual keyspace when the file was written.
func (r *Route) omitPossible(ctx context.Context, f File, m describe.Mount) {
	r.omitted = append(r.omitted, m.Prefix)
	switch eventual := f.find(m.Keyspace); {
	case !slices.ContainsFunc(r.fences, func(f bulk.Fence) bool { return isAt(f.Mount(m.Strong))(m) }):
		r.target.Conn.Notef("warning: %s: skipped the keys under %q, because the file has none, and an eventual keyspace such as %s may have served them when it was written; "+
			"only if one did, load an export of it from that time with 'meshkv import %s FILE'",
			m.Strong, m.Prefix, m.Keyspace, display.ShellQuote(m.Strong+"/"+m.Prefix))
	case eventual == nil || !eventual.Selected:
		r.noteUnselected(ctx, m)
	}
}

// isAt returns a function that reports whether a saved mount equals m.
func isAt(m consulmount.Mount) func(describe.Mount) bool {
	return func(saved describe.Mount) bool { return saved.Keyspace == m.Keyspace && saved.Prefix == m.Prefix }
}

// mount reports whether the eventual keyspace of a saved mount serves its prefix. It first completes
// a mount of which the cluster has only one half. If that keyspace is selected and neither side has
// a key, it also creates the mount, which can then hide or replace nothing.
func (r *Route) mount(ctx context.Context, m describe.Mount, selected, dryRun bool) (mounted bool, err error) {
	t := r.target
	i := slices.IndexFunc(r.fences, func(f bulk.Fence) bool { return consulmount.Overlaps(f.Prefix, m.Prefix) || f.Keyspace == m.Keyspace })
	fenced := i >= 0
	if fenced && !isAt(r.fences[i].Mount(m.Strong))(m) {
		return false, nil
	}
	if fenced && !selected {
		return true, nil
	}
	eventual, err := t.Conn.Open(ctx, m.Keyspace)
	if errors.Is(err, client.ErrDenied) {
		return fenced, nil
	} else if err != nil || eventual.Strong != nil {
		return false, err
	}
	served, err := servedPrefix(ctx, eventual)
	if err != nil || fenced && served == m.Prefix {
		return fenced, err
	}
	// A move would delete the strong keys, or mix them with older ones.
	switch occupied, err := t.HasKeys(ctx, m.Prefix); {
	case err != nil:
		return fenced, err
	case occupied && slices.ContainsFunc(t.Unfenced(ctx), func(u consulmount.Mount) bool { return isAt(u)(m) }):
		t.Conn.Notef("warning: %s", bulk.DescribeUnfenced(consulmount.Mount{Keyspace: m.Keyspace, Strong: m.Strong, Prefix: m.Prefix}))
		r.omitted = append(r.omitted, m.Prefix)
		return true, nil
	case occupied:
		return fenced, nil
	}
	if served != m.Prefix {
		if occupied, err := eventual.HasKeys(ctx, ""); err != nil || !selected || occupied && !fenced {
			return false, err
		}
	}
	if dryRun {
		r.fences = append(r.fences, bulk.Fence{Prefix: m.Prefix, Fence: consulmount.Fence{Keyspace: m.Keyspace, Phase: consulmount.InEventual}})
		t.Conn.Notef("keyspace %s would serve the Consul keys under %q", m.Keyspace, m.Prefix)
		return true, nil
	}
	return r.move(ctx, m, served == m.Prefix)
}

// move mounts m. If the cluster refuses, the keys stay where Consul's clients read them now: in the
// eventual keyspace if that is serving, and otherwise in the strong one.
func (r *Route) move(ctx context.Context, m describe.Mount, serving bool) (mounted bool, err error) {
	t := r.target
	_, refusal := t.Conn.Call(ctx, &client.Call{Op: client.OpMoveConsulPrefix, Keyspace: m.Keyspace, Key: m.Strong + "/" + m.Prefix})
	if r.fences, err = t.Fences(ctx, 0); err != nil {
		return false, errors.Join(refusal, err)
	}
	if refusal == nil {
		t.Conn.Notef("keyspace %s serves the Consul keys under %q", m.Keyspace, m.Prefix)
		return true, nil
	}
	if errors.Is(refusal, client.ErrUnknownOutcome) || r.fences.Protect(m.Prefix) {
		return false, refusal
	}
	t.Conn.Notef("warning: cannot move the Consul prefix %q to keyspace %s: %s; to move it later, run '%s'",
		m.Prefix, m.Keyspace, display.Printable(refusal.Error()), consulmount.MoveCommand(m.Keyspace, m.Strong, m.Prefix))
	if serving {
		r.omitted = append(r.omitted, m.Prefix)
	}
	return serving, nil
}
