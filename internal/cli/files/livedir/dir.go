// Package livedir switches a directory between the pushes of "meshkv files".
//
// A store holds the state, and a tree of files for each push that the host may need. A layout makes
// one tree visible in the directory: [links] with symbolic links, and [copies] with ordinary files.
// docs/design/files.md describes both.
//
// All writes go through an [os.Root], so no link can lead one out of the directory.
package livedir

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

// Options configure [Open]. The zero value selects the layout of links.
type Options struct {
	// Copy selects the layout of ordinary files.
	Copy bool
	// StateDir has a store for each directory in that layout. Without Copy, it serves only a
	// change-over and [Dir.SaveMode], and may be empty.
	StateDir string
	// OnDiscard, if set, is called when an edited file is replaced, and saved at savedAs.
	OnDiscard func(name, savedAs string)
	// BeforeStep, if set, is called before each change to the file system. It is for tests.
	BeforeStep func()
}

// A layout shows the trees of its store in the directory. The methods of [Dir] describe most of its own.
type layout interface {
	build(id string, index plan.Index, read reader, previous Contents) error
	conflicts(id string) error
	candidate(id string) (string, error)
	switchTo(id string) error
	repair() (restored []string, err error)
	RequireReload() error
	shows(f plan.File) bool
	saveMode(top entry) error
	adopted() bool
	// current returns the ID of the tree that was last made visible, or "".
	current() string
	close()
}

// A Dir is a directory that this process has locked. It is not safe for concurrent use.
type Dir struct {
	*store
	layout layout
}

// Open creates the directory if necessary, and locks it. If the directory has the other layout, Open
// changes it over. It fails if the directory is the copy of another source.
func Open(dir, source string, o Options) (d *Dir, err error) {
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	_, statErr := os.Stat(dir)
	if err := os.MkdirAll(dir, defaultMode); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	opening := new(Dir)
	defer func() {
		if d == nil && opening.layout != nil {
			opening.layout.close()
		}
		if d == nil {
			root.Close()
		}
	}()
	if o.Copy {
		err = opening.useCopies(root, source, &o, statErr != nil)
	} else {
		err = opening.useLinks(root, source, &o, statErr != nil)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	return opening, nil
}

func (d *Dir) useCopies(root *os.Root, source string, o *Options, created bool) error {
	c, err := openCopies(root, source, o)
	if err != nil {
		return err
	}
	d.store, d.layout = c.store, c
	if err := c.restoreTop(created); err != nil {
		return err
	}
	return changeToCopies(c)
}

func (d *Dir) useLinks(root *os.Root, source string, o *Options, created bool) error {
	c, err := openFormerCopies(root, source, o)
	if err != nil {
		return err
	}
	if c != nil {
		defer c.close()
	}
	l, err := openLinks(root, source, o)
	if err != nil {
		return err
	}
	d.store, d.layout = l.store, l
	if created {
		err = l.restoreMode()
	}
	if c == nil || err != nil {
		return err
	}
	return changeToLinks(l, c)
}

// Close releases the lock.
func (d *Dir) Close() {
	d.layout.close()
	d.dir.Close()
}

// Intact reports whether the paths still lead to the directory and the store that Open locked, and
// the tree of the live push still exists.
func (d *Dir) Intact() bool {
	locked, lockErr := d.lock.Stat()
	top, topErr := d.dir.Stat(".")
	if lockErr != nil || topErr != nil || !isAt(locked, filepath.Join(d.location, lockPath)) || !isAt(top, d.Path()) {
		return false
	}
	_, err := d.root.Stat(indexPath(d.state.Live.ID))
	return err == nil || d.state.Live.ID == ""
}

func isAt(file fs.FileInfo, name string) bool {
	found, err := os.Stat(name)
	return err == nil && os.SameFile(file, found)
}

// Reopen closes the directory, and opens whatever is now at its path. After an error, the
// directory is not intact, and Reopen can be repeated.
func (d *Dir) Reopen() error {
	d.layout.close() // the path may still lead to the same lock
	former := inspect(d.dir, ".")
	found, statErr := os.Stat(d.Path())
	reopened, err := Open(d.Path(), d.state.Source, *d.opts)
	if err != nil {
		return err
	}
	// The mode of the directory may be all that keeps its files private.
	if former.Kind == directory && (statErr != nil || former.private() && found.Mode()&0o004 != 0) {
		if err := setAttributesAt(reopened.dir, ".", former); err != nil {
			reopened.Close()
			return err
		}
	}
	d.dir.Close()
	*d = *reopened
	return nil
}

// Build writes the tree of a push durably, without making it visible. previous may supply unchanged files.
func (d *Dir) Build(id string, index plan.Index, chunks plan.Chunks, previous Contents) error {
	if id == d.layout.current() && d.Has(id) {
		return nil // someone has deleted the state, and the tree is still visible
	}
	return d.layout.build(id, index, func(f plan.File) ([]byte, error) { return chunks.Join(f.Chunks), nil }, previous)
}

// Conflicts returns an error that lists all entries of the host that are in the way of a tree, or nil.
func (d *Dir) Conflicts(id string) error { return d.layout.conflicts(id) }

// Candidate returns the absolute path of a directory that looks as this one will after the switch to
// a tree. An entry of the host appears there as a link to its absolute path, unless the layout of copies
// can copy it. A link into the directory leads into the candidate. The candidate lasts until Prune.
func (d *Dir) Candidate(id string) (string, error) {
	if err := d.Conflicts(id); err != nil {
		return "", err
	}
	return d.layout.candidate(id)
}

// Switch makes the files of a tree visible, or none for the ID "". It works from any state that a
// crash can leave. Conflicts make it fail, except on a return to the live push or the fallback.
func (d *Dir) Switch(id string) error { return d.layout.switchTo(id) }

// Repair restores the files of the live push as far as the layout can, and returns the paths of
// those that were deleted. It changes nothing if all are intact.
func (d *Dir) Repair() (missing []string, err error) { return d.layout.repair() }

// Modified hashes the files in the directory, and returns those that differ from the live push.
func (d *Dir) Modified() (names []string, err error) { return d.modified(d.layout) }

func (s *store) modified(l layout) (names []string, err error) {
	index, err := s.Index(s.state.Live.ID)
	for _, f := range index.Files {
		if !l.shows(f) {
			names = append(names, f.Path)
		}
	}
	return names, err
}

// Adopted reports whether a push has ever replaced a file of the host.
func (d *Dir) Adopted() bool { return d.layout.adopted() }

// Erase deletes the saved edits within a path, except for those that
// were saved under a push that is spared.
func (d *Dir) Erase(top string, spared func(id string) bool) error {
	return d.eraseSaved(top, spared)
}

// Prune deletes the candidate, and the trees that are neither visible nor named in the state.
func (d *Dir) Prune() error {
	trees, err := fs.ReadDir(d.root.FS(), treesPath)
	if err != nil {
		return err
	}
	current := d.layout.current()
	for _, t := range trees {
		if id := t.Name(); id != current && !d.state.ran(id) {
			if err := d.removeTree(id); err != nil {
				return err
			}
		}
	}
	return d.root.RemoveAll(candidatePath)
}
