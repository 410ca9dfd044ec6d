package livedir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// A transition is one switch in the layout of copies. It compares the disk with the desired entries,
// so the same code applies a push, reverts one, recovers from a crash and repairs an edit.
type transition struct {
	*copies
	id      string
	version plan.Hash
	disk    survey // the directory before the switch
	pushed  manifest
	// want has the pushed entries, the host's entries that return, and an absent one for each path to remove.
	want    manifest
	blocked map[string]string // why a path must stay as it is; want omits it, and all below it
}

func (c *copies) newTransition(id string) (*transition, error) {
	index, err := c.Index(id)
	if err != nil {
		return nil, err
	}
	t := &transition{copies: c, id: id, version: versionOf(index), disk: newSurvey(c.dir), blocked: make(map[string]string)}
	if visible, err := c.manifest(c.current()); err == nil && len(visible) > 0 && !c.ledger.Unsettled {
		visible.absorb(t.disk, &c.ledger)
		if err := c.saveLedger(); err != nil {
			return nil, err
		}
		if err := c.replaceJSON(manifestPath(c.current()), visible); err != nil {
			return nil, err
		}
	}
	if t.pushed, err = c.manifest(id); err != nil {
		return nil, err
	}
	t.want = maps.Clone(t.pushed)
	t.addDisplaced()
	t.addRemovals()
	return t, t.dropBlocked()
}

// returning returns the entries that the host had when it last held this version, and its originals of erased paths.
func (t *transition) returning() manifest {
	entries := make(manifest)
	if t.id == t.ledger.Previous && t.id != "" {
		maps.Copy(entries, t.ledger.PreviousDisplaced)
	}
	maps.Copy(entries, t.ledger.held(t.version).Displaced)
	maps.DeleteFunc(entries, func(name string, e entry) bool {
		return t.erases(name) || t.excludes(name) && !(e.isLeaf() && t.handsBack(name))
	})
	maps.Copy(entries, t.undoneTakeovers())
	for name, e := range t.ledger.Versions[0].Displaced {
		if t.erases(name) && e.Kind != absent {
			entries[name] = e
		}
	}
	maps.Copy(entries, t.returningEdits())
	maps.DeleteFunc(entries, func(name string, _ entry) bool { return t.erases(name) && t.keepsEdit(name) })
	return entries
}

func (t *transition) addDisplaced() {
	displaced := t.returning()
	for _, name := range displaced.paths() {
		e := displaced[name]
		if _, err := t.root.Lstat(e.Source); e.Kind == regular && errors.Is(err, fs.ErrNotExist) {
			continue // someone has deleted the original
		}
		if !t.ledger.owns(name) && t.disk.at(name).Kind != absent && e.Kind != absent && !t.erasesLeftover(name) && !t.revertsToLeftover(name) {
			continue // the host has put a newer entry there
		}
		if t.want[name].Kind == absent && t.staysDirectory(path.Dir(name)) {
			t.want[name] = e
		}
	}
}

// staysDirectory reports whether a path can hold entries after the switch.
func (t *transition) staysDirectory(name string) bool {
	if k := t.want[name].Kind; k != absent {
		return k == directory
	}
	return name == "." || t.disk.at(name).Kind == directory && t.staysDirectory(path.Dir(name))
}

func (t *transition) addRemovals() {
	for name := range t.ledger.Left {
		if _, wanted := t.want[name]; !wanted && t.erasesLeftover(name) {
			t.want[name] = entry{}
		}
	}
	for name := range t.ledger.Owned {
		_, wanted := t.want[name]
		_, isHostDir := t.ledger.HostDirs[name]
		stays := t.excludes(name) || t.keepsEdit(name) || isHostDir && t.staysDirectory(name)
		if !wanted && !stays {
			t.want[name] = entry{}
		}
	}
}

func (t *transition) dropBlocked() error {
	top, err := filepath.EvalSymlinks(t.Path())
	if err != nil {
		return err
	}
	for name := range t.want {
		if reason := t.obstacle(top, name); reason != "" {
			t.blocked[name] = reason
		}
	}
	blocked := slices.Sorted(maps.Keys(t.blocked))
	maps.DeleteFunc(t.want, func(name string, _ entry) bool { return under(blocked, name) })
	return nil
}

// obstacle returns why a path cannot get its desired entry, or "". top is the directory's resolved path.
func (t *transition) obstacle(top, name string) string {
	found, want := t.disk.at(name), t.want[name]
	switch {
	case found.Kind == unusable:
		return "is a special file, or sync cannot read it"
	case want.Kind == directory && found.Kind == symlink && !slices.Contains(t.ledger.Owned[name], found.fingerprint()):
		return "is a link, where the push has a directory"
	case want.isLeaf() && found.Kind == directory && !t.empties(name):
		return "is a directory with other files, where the push has a file"
	case t.pushed[name].Kind == symlink && found.Link != want.Link && !t.hadLink(name):
		if _, inside := linkInside(top, name, want.Link); !inside {
			return "would be a new link out of the directory, to " + want.Link
		}
	}
	return ""
}

// hadLink reports whether the host has had the link that the push wants at a path.
func (t *transition) hadLink(name string) bool {
	return t.ledger.held(t.version).Displaced != nil || t.ledger.Versions[0].Displaced[name].Link == t.want[name].Link
}

// empties reports whether the switch removes everything in a directory.
func (t *transition) empties(dir string) bool {
	children, err := fs.ReadDir(t.dir.FS(), dir)
	return err == nil && !slices.ContainsFunc(children, func(child fs.DirEntry) bool {
		name := path.Join(dir, child.Name())
		want, listed := t.want[name]
		return child.Name() != t.ledger.Temp && (!listed || want.Kind != absent || child.IsDir() && !t.empties(name))
	})
}

func (t *transition) conflict() error {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(t.blocked)) {
		all = append(all, name+" "+t.blocked[name])
	}
	if len(all) == 0 {
		return nil
	}
	return fmt.Errorf("%s; change these paths on the host, or push with --exclude", strings.Join(all, "; "))
}

// changed returns the paths that differ from their desired entries, each after its parent.
func (t *transition) changed() []string {
	return slices.DeleteFunc(t.want.paths(), func(name string) bool { return t.disk.at(name).equal(t.want[name]) })
}

func (t *transition) run() error {
	changed := t.changed()
	t.ledger.Top = t.disk.at(".")
	if len(changed) == 0 && t.id == t.current() && !t.ledger.Unsettled {
		return t.saveLedger()
	}
	t.reportErasedOriginals()
	t.ledger.Unsettled = true // first, so that a revert also releases the claims
	if err := each(t.want.paths(), t.claim); err != nil {
		return err
	}
	deepestFirst := slices.Clone(changed)
	slices.Reverse(deepestFirst)
	err := t.steps(
		t.saveLedger,
		t.removeTemps,
		func() error { return each(deepestFirst, t.makeWay) },
		func() error { return each(t.only(changed, directory), t.prepareDir) },
		func() error { return each(t.only(changed, regular), t.replace) },
		func() error { return each(t.only(changed, symlink), t.replace) }, // after their targets
		func() error { return each(t.only(deepestFirst, absent), t.removeObsolete) },
		func() error { return each(t.only(changed, directory), t.finishDir) },
		func() error { return fsync(t.dir, t.parents()...) },
	)
	if err != nil {
		return err
	}
	t.recordLeftovers()
	t.recordHandedBack()
	t.ledger.settle(t.id, t.version, t.pushed)
	t.settleTakeovers()
	t.forgetErased()
	return t.saveLedger()
}

func each(names []string, change func(name string) error) error {
	for _, name := range names {
		if err := change(name); err != nil {
			return fmt.Errorf("update %s: %w", name, err)
		}
	}
	return nil
}

// only returns the paths whose desired entry has the given kind.
func (t *transition) only(names []string, k kind) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return t.want[name].Kind != k })
}

// claim saves what the host has at a path, and enters the path in the ledger.
func (t *transition) claim(name string) error {
	found, want, owned := t.disk.at(name), t.want[name], t.ledger.owns(name)
	same := found.fingerprint() == want.fingerprint()
	switch {
	case !owned && t.isLeftover(name):
		// An erasure deletes the saved edits. It spares those of newer pushes, which this name never matches.
		found.Source = path.Join(editedPath, t.current()+"-excluded", name)
		if err := t.save(t.dir, name, found, found.Source); err != nil {
			return err
		}
		t.takeOver(name, found)
		t.ledger.displaceLeftover(name, found)
	case !owned && found.isLeaf() && t.revertsExclusion(name):
		if err := t.saveEdit(name, found); err != nil {
			return err
		}
	case !owned && found.isLeaf():
		found.Source = t.originalPath(name, found)
		if err := t.save(t.dir, name, found, found.Source); err != nil {
			return err
		}
		t.ledger.Adopted = true
		t.takeOver(name, found)
		t.ledger.displace(name, found)
	case !owned && (found.Kind == directory || t.pushed[name].Kind == absent):
		t.takeOver(name, found)
		t.ledger.displace(name, found)
	case found.isLeaf() && !same && !slices.Contains(t.ledger.Owned[name], found.fingerprint()):
		if err := t.saveEdit(name, found); err != nil {
			return err
		}
	case found.isLeaf() && !same && t.mayExclude(name):
		saved := path.Join(editedPath, cmp.Or(t.current(), "none")+"-removed", name) // beside any saved edit
		if err := t.save(t.dir, name, found, saved); err != nil {
			return err
		}
		t.omissions.OnRemove(name, filepath.Join(t.location, saved))
	}
	if found.Kind != want.Kind && (found.Kind == regular || found.Kind == directory) {
		t.ledger.noteRemoval(name, found)
	}
	t.ledger.own(name, found)
	t.ledger.own(name, want)
	return nil
}

// saveEdit saves the host's version of a pushed file.
func (t *transition) saveEdit(name string, found entry) error {
	found.Source = path.Join(editedPath, cmp.Or(t.current(), "none"), name)
	if err := t.save(t.dir, name, found, found.Source); err != nil {
		return err
	}
	t.ledger.Edits[name] = found
	t.discarded(name, found.Source)
	return nil
}

// originalPath returns where to save a file of the host. A return to a push must not overwrite what that push has saved.
func (t *transition) originalPath(name string, found entry) string {
	dir := cmp.Or(t.id, "none")
	if saved := inspect(t.root, path.Join(originalsPath, dir, name)); saved.isLeaf() && saved.fingerprint() != found.fingerprint() {
		dir = fmt.Sprintf("%s-%.12s", dir, plan.Sum([]byte(found.fingerprint())))
	}
	return path.Join(originalsPath, dir, name)
}

// makeWay removes an entry if its path, or one above it, changes between a file and a directory.
func (t *transition) makeWay(name string) error {
	found, want := t.disk.at(name), t.want[name]
	changesKind := want.Kind != absent && found.isLeaf() != want.isLeaf()
	if found.Kind == absent || !changesKind && t.staysDirectory(path.Dir(name)) {
		return nil
	}
	t.disk.seen[name] = entry{}
	return t.steps(func() error { return t.dir.Remove(name) })
}

// prepareDir creates a directory, or restricts it to what both the old and the new files permit.
func (t *transition) prepareDir(name string) error {
	if found := t.disk.at(name); found.Kind == directory {
		return t.steps(func() error { return t.dir.Chmod(name, found.Mode&t.want[name].Mode) })
	}
	return t.replace(name)
}

func (t *transition) finishDir(name string) error {
	return t.steps(func() error { return t.dir.Chmod(name, t.want[name].Mode) })
}

// replace puts the desired entry at a path atomically.
func (t *transition) replace(name string) error {
	temp := path.Join(path.Dir(name), t.ledger.Temp)
	err := t.steps(
		func() error { return create(t.dir, temp, t.want[name], t.root, true) },
		func() error { return t.dir.Rename(temp, name) },
	)
	if err != nil {
		return errors.Join(err, t.removeTemps())
	}
	return nil
}

func (t *transition) removeObsolete(name string) error {
	if t.disk.at(name).Kind == absent {
		return nil
	}
	err := t.steps(func() error { return t.dir.Remove(name) })
	if errors.Is(err, fs.ErrExist) { // the directory still has entries of the host
		return nil
	}
	return err
}
