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
	return r.adoptEarlierKeys(ctx, f, prefix)
}

// adoptEarlierKeys adopts the keys that the file has for the served prefix in a strong keyspace, if any.
func (r *Route) adoptEarlierKeys(ctx context.Context, f File, prefix string) error {
	t, mayHaveServed, unreachable := r.target, false, false
	for _, s := range f {
		if s.Mode != client.StrongMode {
			continue
		}
		now := consulmount.Mount{Keyspace: t.Name(), Strong: s.Name, Prefix: prefix}
		possible, err := possibleMovesOf(ctx, t.Conn, s, now)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(possible, isAt(now)) {
			mayHaveServed = true
			continue
		}
		switch mounted, err := isMounted(ctx, t.Conn, s, now); {
		case !s.Selected && (errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrNoQuorum)):
			if r.saved.Settings.Frozen { // its own keys may be an old copy
				return err
			}
			unreachable = true
		case err != nil:
			return err
		case mounted:
			r.unpruned = within(prefix, possible)
			return r.adopt(f, s, now)
		}
	}
	if unreachable {
		r.unpruned = []string{""}
		t.Conn.Notef("warning: %s: the file may have the Consul keys under %q in a strong keyspace, and this client cannot find out which without its servers, "+
			"so it neither loads nor deletes any of those; repeat the command as an administrator, or when the servers are back", t.Name(), prefix)
	}
	if mayHaveServed && r.saved.Settings.Frozen {
		t.Conn.Notef("warning: %s was frozen when the file was written; if the Consul prefix %q had moved back then, the file has only an old copy of its keys, and may bring back deleted ones",
			t.Name(), prefix)
	}
	return nil
}

// within returns the prefixes of the mounts that overlap the served prefix, as its eventual keyspace names them.
func within(served string, mounts []describe.Mount) (prefixes []string) {
	for _, m := range mounts {
		if consulmount.Overlaps(m.Prefix, served) {
			prefixes = append(prefixes, m.Prefix[min(len(m.Prefix), len(served)):])
		}
	}
	return prefixes
}

// possibleMovesOf is like [Saved.PossibleMoves]. If the command does not write the strong keyspace s,
// it must work without the servers, and so considers only the file and the mount now.
func possibleMovesOf(ctx context.Context, c *bulk.Conn, s *Saved, now consulmount.Mount) ([]describe.Mount, error) {
	if !s.lacksMoves() {
		return nil, nil
	}
	if !s.Selected {
		return s.emptyAmong([]describe.Mount{{Keyspace: now.Keyspace, Strong: now.Strong, Prefix: now.Prefix}})
	}
	t, err := c.Open(ctx, s.Name)
	if err != nil {
		return nil, err
	}
	return s.PossibleMoves(ctx, t)
}

// isMounted reports whether the prefix that m.Keyspace serves is one of the strong keyspace s.
func isMounted(ctx context.Context, c *bulk.Conn, s *Saved, m consulmount.Mount) (bool, error) {
	if !s.Selected { // the registry needs no server, whereas an agent may have no replica of the fences
		if strong, err := describe.StrongOf(ctx, c, m.Keyspace); strong != "" || err != nil {
			return strong == s.Name, err
		}
	}
	fences, err := fencesOf(ctx, c, s)
	if !errors.Is(err, client.ErrJoining) && (errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrNeedsStrong)) {
		return false, nil
	}
	return slices.ContainsFunc(fences, func(f bulk.Fence) bool { return f.Keyspace == m.Keyspace }), err
}

// warnOfUnserved warns that Consul's clients do not see the repair of a keyspace that has served them.
// Its advice takes the keys from the file, because the keyspace may also have an old copy of others.
func (r *Route) warnOfUnserved(ctx context.Context, f File, m describe.Mount, named bool) (err error) {
	t, served := r.target, named
	if !named && r.saved.lacksMoves() {
		m, served, err = describe.ReturnedSince(ctx, t, r.saved.ExportedAt)
	}
	strong := f.find(m.Strong)
	if !served || strong != nil && strong.Selected {
		return err
	}
	m.Strong = cmp.Or(m.Strong, "STRONG")
	load := "meshkv import " + display.ShellQuote(m.Strong+"/"+m.Prefix)
	// An import would create an absent keyspace as eventual. If Open fails, so does the advised import.
	if s, err := t.Conn.Open(ctx, m.Strong); err == nil && s.Absent {
		load = fmt.Sprintf("meshkv keyspace create %s --mode strong && %s", m.Strong, load)
	}
	advice := "to overwrite Consul's keys with the saved ones, run "
	switch {
	case r.saved.ExportedAt.IsZero():
		advice += fmt.Sprintf("'meshkv restore FILE --keyspaces %s --as NAME', then 'meshkv export NAME > COPY && %s COPY', and remove NAME", t.Name(), load)
	case named:
		advice += fmt.Sprintf("'%s FILE'", load)
	case strong == nil:
		advice += fmt.Sprintf("'%s FILE', but only if %s served them when the file was written", load, t.Name())
	default: // only the route of the strong keyspace finds out which section has the keys
		advice = fmt.Sprintf("to see what the file has for Consul's clients, run 'meshkv import %s FILE --dry-run'", m.Strong)
	}
	occupied, err := t.HasKeys(ctx, "")
	if err != nil {
		return err
	}
	if !occupied && !t.Settings.Frozen { // a move would serve the keys of an old copy too, or replace a frozen one
		advice += fmt.Sprintf("; or to move the prefix, run '%s'", consulmount.MoveCommand(t.Name(), m.Strong, m.Prefix))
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
	r.omitted = within(now.Prefix, absent) // strong's own route reports them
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
