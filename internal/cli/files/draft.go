package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/format/display"
)

// DraftOptions configure [Store.Prepare].
type DraftOptions struct {
	Stages []plan.Stage // nil for a plain push
	// Service must be healthy on each host of a stage. It may be empty.
	Service string
	// MinHosts is how many hosts must be reachable at the start, and run the push in the end.
	MinHosts int
	// IfChanged makes a draft that equals the current push publish nothing.
	IfChanged bool
}

// A Draft is a push that has not been published.
type Draft struct {
	// Changes compares the files with those of the current push.
	Changes []plan.Change
	// Rollout is empty unless the push is staged.
	Rollout plan.Rollout
	// Unreachable lists the hosts that the push does not wait for. They take it once it is complete.
	Unreachable []string
	// Drained lists the hosts that are in no stage, because their service is in maintenance.
	Drained []string
	// Unchanged means that Publish only waits for the current push; see DraftOptions.IfChanged.
	Unchanged bool
	Notes     []string // for the user

	opts    DraftOptions
	content *Content
	base    plan.Index // of the current push
	snap    Snapshot
	online  []string
	record  plan.Push
	// reusable lists the chunks that need no upload if the node has them.
	reusable []plan.Hash
}

// Prepare compares content with the current push, and assigns the hosts to the stages, if
// there are any. It writes nothing.
func (s *Store) Prepare(ctx context.Context, content *Content, o DraftOptions) (*Draft, error) {
	snap, err := s.wholeSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	d := &Draft{opts: o, content: content, snap: snap, record: content.record(), Notes: slices.Clone(content.warnings)}
	if len(d.record.Index) > plan.MaxIndexChunks {
		return nil, errors.New("the list of the paths and links is too long; split the directory")
	}
	d.record.Node = s.node
	if running, ok := snap.Pushes.Running(snap.reports()); ok {
		d.record.Replaces = running.ID
	}
	if err := d.checkLayouts(); err != nil {
		return nil, err
	}
	if err := s.readBase(ctx, d); err != nil {
		return nil, err
	}
	if err := s.carryExclusions(ctx, d); err != nil {
		return nil, err
	}
	d.carryRollbacks()
	d.Changes = plan.Changes(d.base, content.index)
	d.noteExcluded()
	d.noteReclaimed()
	d.noteOpenModes()
	d.noteCopyEffects()
	if err := s.assignHosts(ctx, d); err != nil {
		return nil, err
	}
	if len(d.online) < o.MinHosts {
		return nil, unavailablef("nothing was published: --min-hosts is %d, but the push can reach %d of the %s of %s; check that name, and 'meshkv files status %[4]s'",
			o.MinHosts, len(d.online), display.Plural(len(snap.Hosts), "host"), s.addr)
	}
	return d, nil
}

// wholeSnapshot fails if a push record is unreadable. A new push might not be ordered after that
// record, and any chunk may belong to it.
func (s *Store) wholeSnapshot(ctx context.Context) (Snapshot, error) {
	snap, err := s.Snapshot(ctx)
	return snap, cmp.Or(err, snap.Unreadable)
}

// readBase fills in what the draft needs to know of the current push.
func (s *Store) readBase(ctx context.Context, d *Draft) (err error) {
	base, ok := d.snap.Pushes.Current()
	if !ok {
		return nil
	}
	d.record.Base = base.ID
	// If the index is missing, all files count as new, and this push repairs the directory.
	if d.base, err = s.fetchIndex(ctx, make(plan.Chunks), base); errors.Is(err, errMissingChunk) {
		return nil
	} else if err != nil {
		return fmt.Errorf("read push %s: %w", base.ID, err)
	}
	// Garbage collection behind a partition may delete the chunks of the base. Reuse them
	// only if a host on this side protects them, and can write them again.
	if slices.ContainsFunc(d.snap.Hosts, func(h plan.Host) bool { return h.Online && h.Live == base.ID }) {
		d.reusable = d.base.Hashes() // but not the index, which a host of version 0.5 stores without the modes
	}
	_, staging := d.snap.Pushes.Successor(base, time.Now())
	modified := slices.ContainsFunc(d.snap.Hosts, func(h plan.Host) bool { return h.Online && h.Modified > 0 })
	_, ahead := d.snap.hostAhead()
	d.Unchanged = d.opts.IfChanged && !staging && !modified && !ahead && base.Contents() == d.record.Contents()
	return nil
}

// Diff returns the lines that describe one of the draft's changes, and whether either version is private.
func (s *Store) Diff(ctx context.Context, d *Draft, c plan.Change) (lines []string, private bool, _ error) {
	chunks := make(plan.Chunks)
	if c.New != nil {
		for _, h := range c.New.Chunks {
			chunks[h] = d.content.chunks[h]
		}
	}
	if c.Old != nil {
		if err := s.fetch(ctx, chunks, c.Old.Chunks); err != nil {
			return nil, false, fmt.Errorf("read %s of push %s: %w", c.Path, d.record.Base, err)
		}
	}
	isKey := func(f *plan.File) bool { return f != nil && plan.HasPrivateKey(chunks.Join(f.Chunks)) }
	return c.Diff(chunks), d.base.Secret(c.Path) || d.content.index.Secret(c.Path) || isKey(c.Old) || isKey(c.New), nil
}

// assignHosts decides which hosts the push waits for, and in which stages.
func (s *Store) assignHosts(ctx context.Context, d *Draft) (err error) {
	hosts := slices.DeleteFunc(slices.Clone(d.snap.Hosts), func(h plan.Host) bool { return h.Once && !h.Online })
	d.online, d.Unreachable = plan.SplitOnline(hosts)
	if d.opts.Stages == nil || d.Unchanged {
		return nil
	}
	drained, err := s.drainedHosts(ctx, hosts, d.opts.Service)
	if err != nil && d.opts.Service != "" {
		return err
	} else if err != nil {
		d.Notes = append(d.Notes, "cannot "+err.Error())
	}
	var serving, idle []plan.Host
	for _, h := range hosts {
		if slices.Contains(drained, h.Name) {
			idle = append(idle, h)
		} else {
			serving = append(serving, h)
		}
	}
	if d.opts.Service != "" { // their health says nothing about the push
		d.Drained = drained
	} else if len(drained) > 0 {
		d.Notes = append(d.Notes, "in maintenance, and therefore last: "+plan.ListNames(drained))
	}
	if d.Rollout, err = plan.NewRollout(d.opts.Stages, append(serving, idle...), d.Drained); err != nil {
		return s.blameClocks(ctx, unavailablef("cannot stage the push: %v", err))
	}
	d.online = d.Rollout.Stages[len(d.Rollout.Stages)-1]
	return nil
}

func unavailablef(format string, args ...any) error {
	return &usererr.Error{Text: fmt.Sprintf(format, args...), Cause: client.ErrUnavailable}
}

// linkedHosts returns the names of the hosts without --copy.
func (d *Draft) linkedHosts() (names []string) {
	for _, h := range d.snap.Hosts {
		if !h.Copy {
			names = append(names, h.Name)
		}
	}
	return names
}

// checkLayouts compares the files with what the hosts without --copy can write.
func (d *Draft) checkLayouts() error {
	var private []string
	index, linked := d.content.index, d.linkedHosts()
	if links := index.NeedsCopy(); len(links) > 0 && len(linked) > 0 {
		return fmt.Errorf("these symbolic links lead to no file of the push: %s; they need 'files sync --copy', which is missing on %s; replace the links with copies, or pass --exclude",
			plan.ListNames(links), plan.ListNames(linked))
	} else if len(links) > 0 && len(d.snap.Hosts) == 0 {
		d.Notes = append(d.Notes, "only 'files sync --copy' can apply this push, because these symbolic links lead to no file of it: "+plan.ListNames(links))
	}
	for _, f := range index.Files {
		if index.Private(f.Path) {
			private = append(private, f.Path)
		}
	}
	if len(private) > 0 && (len(linked) > 0 || len(d.snap.Hosts) == 0) {
		d.Notes = append(d.Notes, "warning: only 'files sync --copy' keeps file modes, so every user of "+cmp.Or(plan.ListNames(linked), "any other host")+
			" can read these private files, unless the mode of the host's directory or the umask of 'files sync' prevents it: "+plan.ListNames(private))
	}
	return nil
}

// noteOpenModes warns about the changed files whose modes are probably an accident of the checkout.
func (d *Draft) noteOpenModes() {
	var keys, writable []string
	for _, c := range d.Changes {
		switch f := c.New; {
		case f == nil || f.Link != "":
		case !f.Mode.Private() && plan.HasPrivateKey(d.content.chunks.Join(f.Chunks)):
			keys = append(keys, f.Path)
		case f.Mode&0o002 != 0:
			writable = append(writable, f.Path)
		}
	}
	for _, dir := range d.content.index.Dirs() {
		if d.content.index.DirModes[dir]&^d.base.DirModes[dir]&0o002 != 0 {
			writable = append(writable, dir+"/")
		}
	}
	if len(keys) > 0 {
		d.Notes = append(d.Notes, "warning: these private keys have a world-readable mode; 'files sync --copy' creates them with 0600 instead: "+plan.ListNames(keys))
	}
	if len(writable) > 0 {
		d.Notes = append(d.Notes, "warning: with 'files sync --copy', every user of a host can write to these files; run 'chmod -R o-w' on the source: "+plan.ListNames(writable))
	}
}

// noteCopyEffects explains what the list of changes does not show about the hosts with --copy.
func (d *Draft) noteCopyEffects() {
	if !slices.ContainsFunc(d.snap.Hosts, func(h plan.Host) bool { return h.Copy }) {
		return
	}
	if slices.ContainsFunc(d.Changes, func(c plan.Change) bool { return c.New == nil && !d.record.Leaves(c.Path) }) {
		note := "a host that had a removed file before sync adopted it keeps the original in its state directory, under originals/"
		if d.record.RestoresMs != 0 {
			note = "these files were pushed before, so a host gets its own version of a removed file back if sync has adopted that since; to remove it too, delete it on the host"
		}
		d.Notes = append(d.Notes, note)
	}
	if len(d.base.Files) > 0 && !d.base.HasModes() && d.content.index.HasModes() {
		d.Notes = append(d.Notes, "the current push has no modes, so this one may also change the modes and links of files that are not listed")
	}
}
