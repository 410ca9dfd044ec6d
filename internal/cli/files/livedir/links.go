package livedir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	dirsPath = "dirs" // in the store: the subdirectories that sync has created, one per line

	// Paths in the directory.
	currentPath = plan.StateDir + "/current"
	linkScratch = plan.StateDir + "/" + scratchPath
)

// links is the layout in which each file is a symbolic link that leads through the link "current".
// One rename of that link therefore switches all files. The store is DIR/.meshkv:
//
//	DIR/conf.d/a.conf -> ../.meshkv/current/conf.d/a.conf
//	DIR/.meshkv/current -> trees/ID/files
type links struct {
	*store
	savedTop entry // what saveMode has last written
}

func openLinks(dir *os.Root, source string, o *Options) (*links, error) {
	if err := dir.MkdirAll(plan.StateDir, 0o755); err != nil {
		return nil, err
	}
	root, err := dir.OpenRoot(plan.StateDir)
	if err != nil {
		return nil, err
	}
	l := &links{store: &store{dir: dir, root: root, location: filepath.Join(dir.Name(), plan.StateDir), perm: 0o755, opts: o}}
	if err := l.load(source); err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

func (l *links) build(id string, index plan.Index, read reader, previous Contents) error {
	if names := index.NeedsCopy(); len(names) > 0 {
		return fmt.Errorf("these symbolic links lead to no file of the push, so they need 'files sync --copy': %s", plan.ListNames(names))
	}
	return l.store.build(id, index, read, previous)
}

func (l *links) adopted() bool { return false }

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
func (l *links) scan(next plan.Index) (found entries, err error) {
	list, err := l.root.ReadFile(dirsPath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return found, err
	}
	created, known := strings.Split(string(list), "\n"), next.Dirs()
	trees, err := fs.ReadDir(l.root.FS(), treesPath)
	if err != nil {
		return found, err
	}
	for _, t := range trees {
		index, _ := l.Index(t.Name()) // a tree without an index has no links
		known = append(known, index.Dirs()...)
	}
	slices.Sort(known)
	visible, _ := l.Index(l.current())
	err = fs.WalkDir(l.dir.FS(), ".", func(name string, e fs.DirEntry, err error) error {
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
		case e.Type() == fs.ModeSymlink && l.ownsLink(name):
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

func (l *links) ownsLink(name string) bool {
	target, _ := l.dir.Readlink(name)
	return target == linkTarget(name)
}

func contains(sorted []string, name string) bool {
	_, ok := slices.BinarySearch(sorted, name)
	return ok
}

// conflict returns an error if the push would replace a foreign entry.
func (found entries) conflict(next plan.Index) error {
	var names []string
	dirs := next.Dirs()
	for _, name := range slices.Concat(found.foreign, found.sharedDirs) {
		inTheWay := contains(dirs, name) && !contains(found.sharedDirs, name)
		for p := name; p != "." && !inTheWay; p = path.Dir(p) {
			_, inTheWay = next.Find(p)
		}
		if inTheWay {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("what sync did not write is in the way: %s; move that out of the directory, or adopt existing files with 'files sync --copy'", strings.Join(names, ", "))
}

func (l *links) conflicts(id string) error {
	index, err := l.Index(id)
	if err != nil {
		return err
	}
	found, err := l.scan(index)
	if err != nil {
		return err
	}
	return found.conflict(index)
}

// switchTo is atomic. At every step, the readable files are exactly those of the old tree or those of the new one.
// The links of added files dangle just before the switch, and those of removed files just after.
func (l *links) switchTo(id string) error {
	next, err := l.Index(id)
	if err != nil {
		return err
	}
	found, err := l.scan(next)
	if err != nil {
		return err
	}
	// Nothing may block a return to files that ran. A foreign entry then keeps its place.
	if !l.state.ran(id) {
		if err := found.conflict(next); err != nil {
			return err
		}
	}
	visible, _ := l.Index(l.current()) // without it, no file counts as edited
	for _, name := range found.edited {
		f, _ := visible.Find(name)
		if err := l.discardEdit(f); err != nil {
			return err
		}
	}
	found.links = append(found.links, found.edited...)
	slices.Sort(found.links)
	return l.steps(
		func() error { return l.recordDirs(next, found) },
		func() error { return l.addLinks(next, found) },
		func() error { return l.fsyncDirs(next) },
		func() error { return l.pointCurrent(id) },
		func() error { return l.removeLinks(next, found) },
		func() error { return l.announce(plan.Changes(visible, next)) },
		func() error { return l.fsyncDirs(next) },
	)
}

// repair restores the links of the live push that someone has deleted or replaced with a file.
// It returns the paths of the deleted ones, and changes nothing if all are intact.
func (l *links) repair() (missing []string, err error) {
	id := l.state.Live.ID
	index, err := l.Index(id)
	if err != nil || id == "" {
		return nil, err
	}
	found, err := l.scan(index)
	if err != nil {
		return nil, err
	}
	for _, f := range index.Files {
		if _, err := l.dir.Stat(f.Path); errors.Is(err, fs.ErrNotExist) && !under(found.foreign, f.Path) {
			missing = append(missing, f.Path)
		}
	}
	if len(missing)+len(found.edited) == 0 {
		return nil, nil
	}
	if err := l.switchTo(id); err != nil {
		return nil, err
	}
	for _, name := range missing {
		if _, err := l.dir.Stat(name); err != nil {
			return nil, usererr.Advised(fmt.Errorf("%w; push again to restore the file", err))
		}
	}
	return missing, nil
}

// discardEdit saves an edited file, and puts the link back in its place.
func (l *links) discardEdit(f plan.File) error {
	name := f.Path
	if l.shows(f) {
		return l.renewLink(name)
	}
	saved := path.Join(plan.StateDir, editedPath, l.current(), name)
	err := l.steps(
		func() error { return l.dir.RemoveAll(linkScratch) },
		func() error { return l.link(name, linkScratch) },
		func() error { return l.dir.MkdirAll(path.Dir(saved), 0o755) },
		func() error { return l.dir.RemoveAll(saved) },
		func() error {
			if l.dir.Link(name, saved) == nil {
				return nil
			}
			return l.dir.Rename(name, saved) // without hard links, the path is absent for a moment
		},
		func() error { return fsync(l.dir, path.Dir(saved)) },
		func() error { return l.dir.Rename(linkScratch, name) },
	)
	if err == nil {
		l.discarded(name, path.Join(editedPath, l.current(), name))
	}
	return err
}

// announce renews the links of the changed files, because a program that watches the directory
// gets no event from the rename of "current".
func (l *links) announce(changes []plan.Change) error {
	for _, c := range changes {
		if c.New == nil || !l.ownsLink(c.Path) {
			continue
		}
		// No rename reaches a subdirectory that is a mount point. Its link is correct as it is.
		if err := l.renewLink(c.Path); err != nil && !errors.Is(err, syscall.EXDEV) {
			return err
		}
	}
	return nil
}

// renewLink atomically replaces a file or link with a new link.
func (l *links) renewLink(name string) error {
	return l.steps(
		func() error { return l.dir.RemoveAll(linkScratch) },
		func() error { return l.link(name, linkScratch) },
		func() error { return l.dir.Rename(linkScratch, name) },
	)
}

// recordDirs lists the subdirectories that sync has created or is about to create. It removes no others.
func (l *links) recordDirs(next plan.Index, found entries) error {
	dirs := slices.DeleteFunc(next.Dirs(), func(name string) bool { return contains(found.sharedDirs, name) || under(found.foreign, name) })
	dirs = append(dirs, found.ownDirs...)
	slices.Sort(dirs)
	list := strings.Join(slices.Compact(dirs), "\n")
	if stored, _ := l.root.ReadFile(dirsPath); string(stored) == list {
		return nil
	}
	return l.replaceFile(dirsPath, []byte(list))
}

// addLinks makes every file of next reachable once "current" points to its tree.
func (l *links) addLinks(next plan.Index, found entries) error {
	for _, f := range next.Files {
		// A link in place of a parent directory also leads to the new tree.
		if under(found.links, f.Path) || under(found.foreign, f.Path) || contains(found.sharedDirs, f.Path) {
			continue
		}
		var err error
		if !contains(found.ownDirs, f.Path) {
			err = l.steps(func() error { return l.link(f.Path, f.Path) })
		} else if !slices.ContainsFunc(found.foreign, func(name string) bool { return strings.HasPrefix(name, f.Path+"/") }) {
			// A directory becomes a file. Until the switch, the link leads to the old directory.
			err = l.replace(f.Path, func() error { return l.link(f.Path, linkScratch) })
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
func (l *links) link(name, at string) error {
	if err := l.dir.MkdirAll(path.Dir(at), 0o755); err != nil {
		return err
	}
	return l.dir.Symlink(linkTarget(name), at)
}

func (l *links) pointCurrent(id string) error {
	if id == "" {
		return errors.Join(l.dir.RemoveAll(currentPath), fsync(l.dir, plan.StateDir))
	}
	return l.steps(
		func() error { return l.dir.RemoveAll(linkScratch) },
		func() error { return l.dir.Symlink(filesPath(id), linkScratch) },
		func() error { return l.dir.Rename(linkScratch, currentPath) },
		func() error { return fsync(l.dir, plan.StateDir) },
	)
}

// removeLinks removes the links and the empty directories that next does not have.
func (l *links) removeLinks(next plan.Index, found entries) error {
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
			err = l.replace(name, func() error { return l.linkAllBelow(name, files) })
		default:
			err = l.steps(func() error { return l.dir.Remove(name) })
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
		if err := l.steps(func() error { return l.dir.Remove(name) }); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// linkAllBelow prepares, at the scratch path, a directory with the links for the files below dir.
func (l *links) linkAllBelow(dir string, files []string) error {
	for _, name := range files {
		if rest, ok := strings.CutPrefix(name, dir+"/"); ok {
			if err := l.link(name, path.Join(linkScratch, rest)); err != nil {
				return err
			}
		}
	}
	return nil
}

// replace atomically exchanges an entry with the one that prepare creates at the scratch path.
// A plain rename cannot put a directory in the place of a link, or the reverse.
func (l *links) replace(name string, prepare func() error) error {
	clearScratch := func() error { return l.dir.RemoveAll(linkScratch) }
	return l.steps(clearScratch, prepare, func() error {
		var parents [2]*os.File
		for i, p := range []string{linkScratch, name} {
			f, err := l.dir.Open(path.Dir(p))
			if err != nil {
				return err
			}
			defer f.Close()
			parents[i] = f
		}
		if err := exchange(parents[0], path.Base(linkScratch), parents[1], path.Base(name)); err != nil {
			return fmt.Errorf("change %s between a file and a directory: %w", name, err)
		}
		return nil
	}, clearScratch)
}

// fsyncDirs persists the links of next.
func (l *links) fsyncDirs(next plan.Index) error {
	dirs := slices.DeleteFunc(next.Dirs(), func(name string) bool {
		info, err := l.dir.Lstat(name)
		return err != nil || !info.IsDir()
	})
	return fsync(l.dir, append(dirs, ".")...)
}

// current returns the ID of the tree whose files are visible, or "".
func (l *links) current() string {
	target, err := l.dir.Readlink(currentPath)
	if err != nil {
		return ""
	}
	return path.Base(path.Dir(target))
}
