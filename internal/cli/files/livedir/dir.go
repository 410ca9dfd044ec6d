// Package livedir switches a directory atomically between the pushes of "meshkv files".
//
// The files of each push are in a tree of their own, and each file in the directory is a
// symbolic link that leads through the link "current". One rename of that link therefore
// switches all files, and entries that others have put into the directory stay untouched:
//
//	DIR/conf.d/a.conf -> ../.meshkv/current/conf.d/a.conf
//	DIR/.meshkv/current -> trees/ID/files
//	DIR/.meshkv/trees/ID/files/conf.d/a.conf
//	DIR/.meshkv/trees/ID/index.json
//	DIR/.meshkv/state.json
//	DIR/.meshkv/dirs
//	DIR/.meshkv/edited/ID/conf.d/a.conf
//
// All access goes through an [os.Root], so no path can leave the directory.
package livedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
)

const (
	statePath   = plan.StateDir + "/state.json"
	dirsPath    = plan.StateDir + "/dirs" // the subdirectories that sync has created, one per line
	lockPath    = plan.StateDir + "/lock"
	currentPath = plan.StateDir + "/current"
	treesPath   = plan.StateDir + "/trees"
	editedPath  = plan.StateDir + "/edited"  // the files that others have put in the place of links
	scratchPath = plan.StateDir + "/scratch" // where an entry is prepared before it is renamed
)

// stateFormat is the number of the format of State, and of the layout of the directory.
const stateFormat = 1

// State is what sync remembers across restarts. A zero Push stands for no files.
type State struct {
	Format int    `json:"format"`
	Source string `json:"source"` // KS/NAME
	Host   string `json:"host,omitempty"`
	// Live is the last push that was applied successfully.
	Live plan.Push `json:"live,omitzero"`
	// Fallback is the push to return to while Live is not complete.
	Fallback plan.Push `json:"fallback,omitzero"`
	// Switching means that the directory or the service may have another push than Live.
	Switching bool `json:"switching,omitempty"`
}

// Options are the seams for tests. The zero value is for production.
type Options struct {
	// BeforeStep, if set, is called before each change to the file system.
	BeforeStep func()
}

// A Dir is a directory that this process has locked. It is not safe for concurrent use.
type Dir struct {
	// OnDiscard, if set, is called when Switch has replaced an edited file, and saved it at savedAs.
	OnDiscard func(name, savedAs string)

	root  *os.Root
	lock  *os.File
	opts  Options
	state State
}

// Open creates the directory if necessary, and locks it. It fails if the directory is the copy
// of another source.
func Open(dir, source string, o Options) (_ *Dir, err error) {
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	d := &Dir{opts: o, state: State{Format: stateFormat, Source: source}}
	if d.root, err = os.OpenRoot(dir); err != nil {
		return nil, err
	}
	if err := d.load(source); err != nil {
		d.Close()
		return nil, fmt.Errorf("open %s: %w", dir, err)
	}
	return d, nil
}

func (d *Dir) load(source string) (err error) {
	if err := d.root.MkdirAll(treesPath, 0o755); err != nil {
		return err
	}
	if d.lock, err = d.root.OpenFile(lockPath, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return err
	}
	if err := tryLock(d.lock); err != nil {
		return err
	}
	data, err := d.root.ReadFile(statePath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	switch err := json.Unmarshal(data, &d.state); {
	case d.state.Format != stateFormat: // a syntax error leaves the field as Open has set it
		return fmt.Errorf("%s has format %d, but this version of meshkv reads format %d; upgrade meshkv", statePath, d.state.Format, stateFormat)
	case err != nil:
		return fmt.Errorf("%s is damaged: %w; delete it to apply the newest push again", statePath, err)
	case d.state.Source != source && d.state.Live.ID != "":
		return fmt.Errorf("the directory is a copy of %s; delete its %s to replace those files with %s", d.state.Source, statePath, source)
	}
	d.state.Source = source
	return nil
}

// Close releases the lock.
func (d *Dir) Close() {
	if d.lock != nil {
		d.lock.Close()
	}
	d.root.Close()
}

// Intact reports whether the path still leads to the directory that Open locked, and the tree of
// the live push still exists.
func (d *Dir) Intact() bool {
	locked, err := d.lock.Stat()
	if err != nil {
		return false
	}
	if found, err := os.Stat(filepath.Join(d.Path(), lockPath)); err != nil || !os.SameFile(locked, found) {
		return false
	}
	_, err = d.root.Stat(indexPath(d.state.Live.ID))
	return err == nil || d.state.Live.ID == ""
}

// Reopen closes the directory, and opens whatever is now at its path. After an error, the
// directory is not intact, and Reopen can be repeated.
func (d *Dir) Reopen() error {
	d.lock.Close() // the path may still lead to the same lock
	reopened, err := Open(d.Path(), d.state.Source, d.opts)
	if err != nil {
		return err
	}
	d.root.Close()
	d.root, d.lock, d.state = reopened.root, reopened.lock, reopened.state
	return nil
}

// Path returns the absolute path of the directory.
func (d *Dir) Path() string { return d.root.Name() }

// State returns the state that was saved last.
func (d *Dir) State() State { return d.state }

// Save replaces the state atomically and durably.
func (d *Dir) Save(s State) error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := d.replaceFile(statePath, data); err != nil {
		return err
	}
	d.state = s
	return nil
}

func (d *Dir) replaceFile(name string, data []byte) error {
	return d.steps(
		func() error { return d.root.RemoveAll(scratchPath) },
		func() error { return d.root.WriteFile(scratchPath, data, 0o644) },
		func() error { return d.fsync(scratchPath) },
		func() error { return d.root.Rename(scratchPath, name) },
		func() error { return d.fsync(plan.StateDir) },
	)
}

// Prune deletes the trees that neither the state nor the link "current" refers to.
func (d *Dir) Prune() error {
	trees, err := fs.ReadDir(d.root.FS(), treesPath)
	if err != nil {
		return err
	}
	current := d.current()
	for _, t := range trees {
		if id := t.Name(); id != current && id != d.state.Live.ID && id != d.state.Fallback.ID {
			if err := d.removeTree(id); err != nil {
				return err
			}
		}
	}
	return nil
}

// current returns the ID of the tree whose files are visible, or "".
func (d *Dir) current() string {
	target, err := d.root.Readlink(currentPath)
	if err != nil {
		return ""
	}
	return path.Base(path.Dir(target))
}

// steps makes changes in order, and stops at the first error.
func (d *Dir) steps(changes ...func() error) error {
	for _, change := range changes {
		if d.opts.BeforeStep != nil {
			d.opts.BeforeStep()
		}
		if err := change(); err != nil {
			return err
		}
	}
	return nil
}

// fsync persists files and directories. It works on several at once, so that the file system
// can combine their journal commits.
func (d *Dir) fsync(names ...string) error {
	workers := min(len(names), 16)
	results := make(chan error)
	for w := range workers {
		go func() {
			var err error
			for i := w; i < len(names) && err == nil; i += workers {
				var f *os.File
				if f, err = d.root.Open(names[i]); err == nil {
					err = errors.Join(durable.SyncFile(f), f.Close())
				}
			}
			results <- err
		}()
	}
	var err error
	for range workers {
		err = errors.Join(err, <-results)
	}
	return err
}
