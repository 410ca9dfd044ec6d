package livedir

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A change-over copies the trees and the state to the other store, replaces each file with its other
// form, and then deletes the first state. Readers get the same contents throughout. While both
// stores have a state, that of the links counts, so a crash can be followed by either layout.

// hasFiles reports whether the state accounts for files in the directory.
func (s *store) hasFiles() bool { return s.state.Live.ID != "" || s.state.Switching }

// handOver settles the directory on the live push of one layout, and builds its trees in the other.
// It returns the state without the pushes whose trees were deleted.
func handOver(s *store, from, to layout) (State, error) {
	state := s.state
	for _, p := range []*plan.Push{&state.Live, &state.Fallback} {
		if !s.Has(p.ID) {
			*p = plan.Push{}
		}
	}
	if names, _ := s.modified(from); len(names) > 0 || s.NeedsReload() { // a push without its tree is applied again
		if err := to.RequireReload(); err != nil {
			return state, err
		}
	}
	if err := from.switchTo(state.Live.ID); err != nil {
		return state, err
	}
	for _, id := range []string{state.Live.ID, state.Fallback.ID} {
		index, err := s.Index(id)
		if err == nil && id != "" {
			read := func(f plan.File) ([]byte, error) { return s.root.ReadFile(path.Join(filesPath(id), f.Path)) }
			err = to.build(id, index, read, Contents{})
		}
		if err != nil {
			return state, fmt.Errorf("change over push %s: %w", id, err)
		}
	}
	return state, nil
}

// changeToCopies converts the directory if it has the layout of links.
func changeToCopies(c *copies) error {
	if inspect(c.dir, plan.StateDir).Kind != directory {
		return nil
	}
	l, err := openLinks(c.dir, c.state.Source, c.opts)
	if err != nil {
		return err
	}
	defer l.close()
	switch {
	case l.hasFiles():
		err = replaceLinks(c, l)
	case l.current() != "" && !c.hasFiles():
		err = fmt.Errorf("%s has files, but no state; run sync once without --copy", l.location)
	}
	if err != nil {
		return err
	}
	return c.steps(
		func() error { return copyEdits(c, l) },
		func() error { return l.root.RemoveAll(statePath) },
		func() error { return fsync(l.root, ".") },
		func() error { return c.dir.RemoveAll(plan.StateDir) },
	)
}

func replaceLinks(c *copies, l *links) error {
	c.ledger.Current = "" // after an interrupted change-over, the links are to decide the modes again
	state, err := handOver(l.store, l, c)
	if err != nil {
		return err
	}
	found, err := l.scan(plan.Index{})
	if err != nil {
		return err
	}
	for _, name := range slices.Concat(found.links, found.ownDirs) {
		c.ledger.own(name, inspect(c.dir, name))
	}
	if err := c.Save(state); err != nil {
		return err
	}
	return c.switchTo(state.Live.ID)
}

func copyEdits(c *copies, l *links) error {
	return fs.WalkDir(l.root.FS(), editedPath, func(name string, _ fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if e := inspect(l.root, name); e.isLeaf() {
			return c.save(l.root, name, e, name)
		}
		return err
	})
}

// openFormerCopies returns the layout of copies if the directory has it, and otherwise nil. It fails
// if links would expose a file, because --copy is easy to forget.
func openFormerCopies(dir *os.Root, source string, o *Options) (*copies, error) {
	location, err := storeLocation(dir.Name(), o.StateDir)
	if err == nil {
		_, err = os.Stat(filepath.Join(location, statePath))
	}
	if err != nil {
		return nil, nil // with these options, this user cannot have used the layout
	}
	c, err := openCopies(dir, source, o)
	if err != nil {
		return nil, err
	}
	if exposed := c.exposedByLinks(); len(exposed) > 0 {
		c.close()
		return nil, fmt.Errorf("the directory was synced with --copy, and without it every user could read %s; pass --copy, or first run 'chmod o-rwx' on the directory", plan.ListNames(exposed))
	}
	return c, nil
}

// exposedByLinks returns the private entries, unless the mode of the directory protects them.
func (c *copies) exposedByLinks() []string {
	disk, private := newSurvey(c.dir), make(manifest)
	if disk.at(".").Mode&0o001 == 0 {
		return nil
	}
	for _, id := range []string{c.state.Live.ID, c.state.Fallback.ID} {
		m, _ := c.manifest(id) // a deleted tree is not changed over
		for name, e := range m {
			if e.private() || disk.at(name).private() {
				private[name] = e
			}
		}
	}
	return private.paths()
}

// changeToLinks converts a directory that has the layout of copies. The saved files stay in the store of c.
func changeToLinks(l *links, c *copies) error {
	if !l.hasFiles() {
		if err := prepareLinks(l, c); err != nil {
			return err
		}
	}
	return l.steps(
		c.removeTemps,
		func() error { return l.switchTo(l.state.Live.ID) },
		func() error { return c.root.RemoveAll(ledgerPath) },
		func() error { return errors.Join(c.root.RemoveAll(treesPath), c.root.RemoveAll(candidatePath)) },
		func() error { return c.root.RemoveAll(statePath) },
		func() error { return fsync(c.root, ".") },
	)
}

// prepareLinks fills the store of l. The ordinary files then look like edits, which a switch replaces with links.
func prepareLinks(l *links, c *copies) error {
	state, err := handOver(c.store, c, l)
	if err != nil {
		return err
	}
	index, err := l.Index(state.Live.ID)
	if err != nil {
		return err
	}
	return l.steps(
		func() error {
			return l.recordDirs(index, entries{sharedDirs: slices.Sorted(maps.Keys(c.ledger.HostDirs))})
		},
		func() error { return l.pointCurrent(state.Live.ID) },
		func() error { return l.Save(state) },
	)
}

// Renew corrects the live tree in the layout of copies, and Repair then corrects the directory. A tree
// from the layout of links has the edits that were made in place, and lacks the modes if version 0.5 wrote it.
func (d *Dir) Renew(index plan.Index, chunks plan.Chunks) error {
	c, ok := d.layout.(*copies)
	if !ok {
		return errors.ErrUnsupported
	}
	id, stored := c.state.Live.ID, newSurvey(c.root)
	m, err := c.resolve(id, index, func(f plan.File) ([]byte, error) { return chunks.Join(f.Chunks), nil })
	if err != nil {
		return err
	}
	for _, f := range index.Files {
		e := m[f.Path]
		if e.Kind != regular || stored.at(e.Source).Sum == e.Sum {
			continue
		}
		if c.ledger.owns(f.Path) {
			c.ledger.Owned[f.Path] = []string{e.fingerprint()} // so that Repair saves the edit
		}
		if err := errors.Join(c.saveLedger(), c.replaceFile(e.Source, chunks.Join(f.Chunks))); err != nil {
			return err
		}
	}
	return c.steps(
		func() error { return c.replaceJSON(manifestPath(id), m) },
		func() error { return c.replaceJSON(indexPath(id), index) },
	)
}
