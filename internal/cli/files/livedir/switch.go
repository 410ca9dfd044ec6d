package livedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// linkTarget returns the target of the link for a path. The target also proves that sync
// created the link, so no list of links has to survive a crash.
func linkTarget(name string) string {
	return strings.Repeat("../", strings.Count(name, "/")) + currentPath + "/" + name
}

// entries is what the directory contains, as sorted lists of paths.
type entries struct {
	links      []string // created by sync
	edited     []string // files in the place of links of the visible tree, as "sed -i" leaves them
	ownDirs    []string // created by sync
	sharedDirs []string // created by others, but also part of a push
	foreign    []string // everything else; a foreign directory is not entered
}

// scan lists the directory. It enters the subdirectories that next or a stored tree has, and
// never follows a link.
func (d *Dir) scan(next plan.Index) (found entries, err error) {
	list, err := d.root.ReadFile(dirsPath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return found, err
	}
	created, known := strings.Split(string(list), "\n"), next.Dirs()
	trees, err := fs.ReadDir(d.root.FS(), treesPath)
	if err != nil {
		return found, err
	}
	for _, t := range trees {
		index, _ := d.Index(t.Name()) // a tree without an index has no links
		known = append(known, index.Dirs()...)
	}
	slices.Sort(known)
	visible, _ := d.Index(d.current())
	err = fs.WalkDir(d.root.FS(), ".", func(name string, e fs.DirEntry, err error) error {
		_, pushed := visible.Find(name)
		switch {
		case err != nil || name == ".":
			return err
		case e.IsDir() && contains(created, name):
			found.ownDirs = append(found.ownDirs, name)
			return nil
		case e.IsDir() && contains(known, name):
			found.sharedDirs = append(found.sharedDirs, name)
			return nil
		case e.Type() == fs.ModeSymlink && d.ownsLink(name):
			found.links = append(found.links, name)
		case pushed && !e.IsDir():
			found.edited = append(found.edited, name)
		case name != plan.StateDir:
			found.foreign = append(found.foreign, name)
		}
		if e.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
	slices.Sort(found.links)
	slices.Sort(found.edited)
	slices.Sort(found.ownDirs)
	slices.Sort(found.sharedDirs)
	slices.Sort(found.foreign)
	return found, err
}

func (d *Dir) ownsLink(name string) bool {
	target, _ := d.root.Readlink(name)
	return target == linkTarget(name)
}

func contains(sorted []string, name string) bool {
	_, ok := slices.BinarySearch(sorted, name)
	return ok
}

// conflict returns an error if the push would replace a foreign entry.
func (found entries) conflict(next plan.Index) error {
	dirs := next.Dirs()
	for _, name := range slices.Concat(found.foreign, found.sharedDirs) {
		inTheWay := contains(dirs, name) && !contains(found.sharedDirs, name)
		for p := name; p != "." && !inTheWay; p = path.Dir(p) {
			_, inTheWay = next.Find(p)
		}
		if inTheWay {
			return fmt.Errorf("%s is in the way, and sync did not write it; move it out of the directory", name)
		}
	}
	return nil
}

// Switch makes the files of a tree visible, or none for the ID "". It works from any state
// that a crash can leave.
//
// At every step, the readable files are exactly those of the old tree or those of the new one.
// The links of added files dangle just before the switch, and those of removed files just after.
func (d *Dir) Switch(id string) error {
	next, err := d.Index(id)
	if err != nil {
		return err
	}
	found, err := d.scan(next)
	if err != nil {
		return err
	}
	// Nothing may block a return to the live push. A foreign entry then keeps its place.
	if id != d.state.Live.ID {
		if err := found.conflict(next); err != nil {
			return err
		}
	}
	for _, name := range found.edited {
		if err := d.discardEdit(name); err != nil {
			return err
		}
	}
	found.links = append(found.links, found.edited...)
	slices.Sort(found.links)
	return d.steps(
		func() error { return d.recordDirs(next, found) },
		func() error { return d.addLinks(next, found) },
		func() error { return d.fsyncDirs(next) },
		func() error { return d.pointCurrent(id) },
		func() error { return d.removeLinks(next, found) },
		func() error { return d.fsyncDirs(next) },
	)
}

// Repair restores the links of the live push that someone has deleted or replaced with a file.
// It returns the paths of the deleted ones, and changes nothing if all are intact.
func (d *Dir) Repair() (missing []string, err error) {
	id := d.state.Live.ID
	index, err := d.Index(id)
	if err != nil || id == "" {
		return nil, err
	}
	found, err := d.scan(index)
	if err != nil {
		return nil, err
	}
	for _, f := range index.Files {
		if _, err := d.root.Stat(f.Path); errors.Is(err, fs.ErrNotExist) && !under(found.foreign, f.Path) {
			missing = append(missing, f.Path)
		}
	}
	if len(missing)+len(found.edited) == 0 {
		return nil, nil
	}
	if err := d.Switch(id); err != nil {
		return nil, err
	}
	for _, name := range missing {
		if _, err := d.root.Stat(name); err != nil {
			return nil, fmt.Errorf("%w; push again to restore the file", err)
		}
	}
	return missing, nil
}

// discardEdit saves an edited file, and puts the link back in its place.
func (d *Dir) discardEdit(name string) error {
	saved := path.Join(editedPath, d.current(), name)
	err := d.steps(
		func() error { return d.root.RemoveAll(scratchPath) },
		func() error { return d.link(name, scratchPath) },
		func() error { return d.root.MkdirAll(path.Dir(saved), 0o755) },
		func() error { return d.root.RemoveAll(saved) },
		func() error {
			if d.root.Link(name, saved) == nil {
				return nil
			}
			return d.root.Rename(name, saved) // without hard links, the path is absent for a moment
		},
		func() error { return d.fsync(path.Dir(saved)) },
		func() error { return d.root.Rename(scratchPath, name) },
	)
	if err == nil && d.OnDiscard != nil {
		d.OnDiscard(name, path.Join(d.Path(), saved))
	}
	return err
}

// recordDirs lists the subdirectories that sync has created or is about to create. It removes no others.
func (d *Dir) recordDirs(next plan.Index, found entries) error {
	dirs := slices.DeleteFunc(next.Dirs(), func(name string) bool { return contains(found.sharedDirs, name) || under(found.foreign, name) })
	dirs = append(dirs, found.ownDirs...)
	slices.Sort(dirs)
	list := strings.Join(slices.Compact(dirs), "\n")
	if stored, _ := d.root.ReadFile(dirsPath); string(stored) == list {
		return nil
	}
	return d.replaceFile(dirsPath, []byte(list))
}

// addLinks makes every file of next reachable once "current" points to its tree.
func (d *Dir) addLinks(next plan.Index, found entries) error {
	for _, f := range next.Files {
		// A link in place of a parent directory also leads to the new tree.
		if under(found.links, f.Path) || under(found.foreign, f.Path) || contains(found.sharedDirs, f.Path) {
			continue
		}
		var err error
		if !contains(found.ownDirs, f.Path) {
			err = d.steps(func() error { return d.link(f.Path, f.Path) })
		} else if !slices.ContainsFunc(found.foreign, func(name string) bool { return strings.HasPrefix(name, f.Path+"/") }) {
			// A directory becomes a file. Until the switch, the link leads to the old directory.
			err = d.replace(f.Path, func() error { return d.link(f.Path, scratchPath) })
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// under reports whether the sorted list has name or one of its parents.
func under(sorted []string, name string) bool {
	for ; name != "."; name = path.Dir(name) {
		if contains(sorted, name) {
			return true
		}
	}
	return false
}

// link creates the link for the file name, at the path at.
func (d *Dir) link(name, at string) error {
	if err := d.root.MkdirAll(path.Dir(at), 0o755); err != nil {
		return err
	}
	return d.root.Symlink(linkTarget(name), at)
}

func (d *Dir) pointCurrent(id string) error {
	if id == "" {
		return errors.Join(d.root.RemoveAll(currentPath), d.fsync(plan.StateDir))
	}
	return d.steps(
		func() error { return d.root.RemoveAll(scratchPath) },
		func() error { return d.root.Symlink(strings.TrimPrefix(filesPath(id), plan.StateDir+"/"), scratchPath) },
		func() error { return d.root.Rename(scratchPath, currentPath) },
		func() error { return d.fsync(plan.StateDir) },
	)
}

// removeLinks removes the links and the empty directories that next does not have.
func (d *Dir) removeLinks(next plan.Index, found entries) error {
	dirs := next.Dirs()
	var files []string
	for _, f := range next.Files {
		files = append(files, f.Path)
	}
	for _, name := range found.links {
		var err error
		switch {
		case under(files, name): // still a file, or gone with a directory that became a file
		case contains(dirs, name):
			err = d.replace(name, func() error { return d.linkAllBelow(name, files) })
		default:
			err = d.steps(func() error { return d.root.Remove(name) })
		}
		if err != nil {
			return err
		}
	}
	for _, name := range slices.Backward(found.ownDirs) {
		if contains(dirs, name) || under(files, name) {
			continue
		}
		// ErrExist means that the directory still has foreign entries.
		if err := d.steps(func() error { return d.root.Remove(name) }); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// linkAllBelow prepares, at the scratch path, a directory with the links for the files below dir.
func (d *Dir) linkAllBelow(dir string, files []string) error {
	for _, name := range files {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok {
			if err := d.link(name, path.Join(scratchPath, rest)); err != nil {
				return err
			}
		}
	}
	return nil
}

// replace atomically exchanges an entry with the one that prepare creates at the scratch path.
// A plain rename cannot put a directory in the place of a link, or the reverse.
func (d *Dir) replace(name string, prepare func() error) error {
	clearScratch := func() error { return d.root.RemoveAll(scratchPath) }
	return d.steps(clearScratch, prepare, func() error {
		var parents [2]*os.File
		for i, p := range []string{scratchPath, name} {
			f, err := d.root.Open(path.Dir(p))
			if err != nil {
				return err
			}
			defer f.Close()
			parents[i] = f
		}
		if err := exchange(parents[0], path.Base(scratchPath), parents[1], path.Base(name)); err != nil {
			return fmt.Errorf("change %s between a file and a directory: %w", name, err)
		}
		return nil
	}, clearScratch)
}

// fsyncDirs persists the links of next.
func (d *Dir) fsyncDirs(next plan.Index) error {
	dirs := slices.DeleteFunc(next.Dirs(), func(name string) bool {
		info, err := d.root.Lstat(name)
		return err != nil || !info.IsDir()
	})
	return d.fsync(append(dirs, ".")...)
}
