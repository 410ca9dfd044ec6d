package consulroute

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// servedPrefix returns the Consul prefix that the eventual keyspace t serves, and sets t.Flagged if
// there is one. It returns "" to a client that may not read the whole keyspace, and so not its flags.
func servedPrefix(ctx context.Context, t *bulk.Target) (string, error) {
	if t.Absent {
		return "", nil
	}
	info, err := t.Keyspace.Info(ctx)
	if errors.Is(err, client.ErrDenied) {
		return "", nil
	}
	t.Flagged = info.ConsulPrefix != ""
	return info.ConsulPrefix, err
}

// openEventual is File.Open for an eventual keyspace.
func (r *Route) openEventual(ctx context.Context, f File, _ bool) error {
	t := r.target
	prefix, err := servedPrefix(ctx, t)
	if err != nil {
		return err
	}
	then, wasMounted := f.mountOf(r.saved)
	if prefix == "" {
		return r.warnOfUnserved(ctx, f, then, wasMounted)
	}
	if r.saved.NoFlags {
		t.Flagged = false
		return nil
	}
	r.want = filter(withSavedFlags(r.want), func(k *bulk.KeyState) bool { return k.Key != consulmount.CopiesKey })
	if wasMounted && then.Prefix == prefix {
		return nil
	}
	for _, s := range f {
		if s.Mode != client.StrongMode {
			continue
		}
		fences, err := fencesOf(ctx, t.Conn, s)
		if errors.Is(err, client.ErrJoining) || err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrNeedsStrong) {
			return err
		}
		if i := slices.IndexFunc(fences, func(f bulk.Fence) bool { return f.Keyspace == t.Name() }); i >= 0 {
			now := fences[i].Mount(s.Name)
			if served, err := mayHaveServed(ctx, t.Conn, s, now); served || err != nil {
				return err
			}
			return r.adopt(f, s, now)
		}
	}
	return nil
}

// mayHaveServed reports whether m is among the possible moves of the saved keyspace strong.
func mayHaveServed(ctx context.Context, c *bulk.Conn, strong *Saved, m consulmount.Mount) (bool, error) {
	if !strong.lacksMoves() {
		return false, nil
	}
	t, err := c.Open(ctx, strong.Name)
	if err != nil {
		return false, err
	}
	possible, err := strong.PossibleMoves(ctx, t)
	return slices.ContainsFunc(possible, isAt(m)), err
}

// warnOfUnserved warns that Consul's clients do not see the repair of a keyspace that has served them.
func (r *Route) warnOfUnserved(ctx context.Context, f File, m describe.Mount, wasMounted bool) (err error) {
	t := r.target
	if !wasMounted && r.saved.lacksMoves() {
		m, wasMounted, err = describe.Returned(ctx, t)
	}
	if strong := f.find(m.Strong); !wasMounted || strong != nil && strong.Selected {
		return err
	}
	strong := cmp.Or(m.Strong, "STRONG")
	advice := fmt.Sprintf("to copy its keys to where Consul's clients read them, run 'meshkv export %s > COPY && meshkv import %s COPY'", t.Name(), display.ShellQuote(strong+"/"+m.Prefix))
	if !t.Settings.Frozen { // a move would replace a frozen copy with Consul's current keys
		advice += fmt.Sprintf(", or to move the prefix, run '%s'", consulmount.MoveCommand(t.Name(), strong, m.Prefix))
	}
	t.Conn.Notef("warning: %s does not serve the Consul keys under %q here, although it did before; %s", t.Name(), m.Prefix, advice)
	return nil
}

// fencesOf returns the fences that the strong keyspace of s has, or would get if it is absent. It needs
// a quorum only if the command writes that keyspace.
func fencesOf(ctx context.Context, c *bulk.Conn, s *Saved) (bulk.Fences, error) {
	read := c.LocalFences
	if s.Selected { // a local replica may lack the fences of a keyspace that the command has just created
		read = c.Fences
	}
	fences, err := read(ctx, s.Name)
	if errors.Is(err, client.ErrNoKeyspace) && !errors.Is(err, client.ErrJoining) {
		return describe.InheritedFences(ctx, c, s.Name)
	}
	return fences, err
}

// mountOf returns the prefix that a saved eventual keyspace served. Before version 0.6, only the
// strong keyspace recorded it.
func (f File) mountOf(eventual *Saved) (describe.Mount, bool) {
	for _, s := range f {
		for _, m := range s.moved() {
			if m.Keyspace == eventual.Name {
				return m, true
			}
		}
	}
	if len(eventual.Consul) == 1 && eventual.Consul[0].Keyspace == eventual.Name {
		return eventual.Consul[0], true
	}
	return describe.Mount{}, false
}

// adopt adds the keys that the saved keyspace strong had under the prefix that the target serves now.
func (r *Route) adopt(f File, strong *Saved, now consulmount.Mount) error {
	t := r.target
	t.Conn.Notef("%s: includes the keys that were saved as %s/%s, because it serves that Consul prefix now", t.Name(), now.Strong, now.Prefix)
	view, absent := f.view(strong, strong.moved())
	for _, m := range absent {
		if consulmount.Overlaps(m.Prefix, now.Prefix) { // strong's own route reports it
			r.omitted = append(r.omitted, m.Prefix[min(len(m.Prefix), len(now.Prefix)):])
		}
	}
	adopted := toEventual(view, now)
	own := filter(r.want, isConsulKey)
	r.want = union(adopted, r.want)
	frozen := r.saved.Settings.Frozen
	if frozen { // it was the copy that a move back leaves, so its own Consul keys were out of date
		r.saved.Settings.Frozen = t.Settings.Frozen
	}
	skips := t.SkipList(false)
	defer skips.Close()
	r.stale = make(map[string]bool)
	unseen, first := 0, ""
	for both, err := range bulk.Join(adopted, own, func(k *bulk.KeyState) string { return k.Key }) {
		switch {
		case err != nil:
			return err
		case both[0] != nil:
		case frozen:
			r.stale[both[1].Key] = true
			skips.Add(both[1].Key, onlyCopy)
		default:
			unseen, first = unseen+1, cmp.Or(first, both[1].Key)
		}
	}
	if unseen > 0 { // after a thaw, nothing tells a leftover of a move from a key that native clients use
		t.Conn.Notef("warning: %s: the file has %s, such as %q, that Consul's clients did not see then; if an earlier move has left them behind, delete them again",
			t.Name(), display.Keys(unseen), first)
	}
	return nil
}
