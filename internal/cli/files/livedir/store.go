package livedir

import (
	"bytes"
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

// The paths in a store.
const (
	statePath   = "state.json"
	lockPath    = "lock"
	treesPath   = "trees"
	editedPath  = "edited"  // the files that others have put in the place of pushed ones
	erasedPath  = "erased"  // an empty directory for each finished erasure
	scratchPath = "scratch" // where an entry is prepared before it is renamed
)

// A store is the locked directory in which a layout keeps the state, and the trees of the pushes.
type store struct {
	dir      *os.Root // the synced directory
	root     *os.Root
	location string      // the absolute path of root
	perm     fs.FileMode // the most that an entry of the store permits
	lock     *os.File
	opts     *Options
	state    State
}

// stateFormat is the number of the format of State, and of the layout of the directory.
const stateFormat = 1

// State is what sync remembers across restarts. A zero Push stands for no files.
type State struct {
	Format int    `json:"format"`
	Source string `json:"source"` // KS/NAME
	Host   string `json:"host,omitempty"`
	// Live is the last push that was applied successfully.
	Live plan.Push `json:"live,omitzero"`
	// Fallback is the push to return to while Live is not complete, or has had no reload since a run at boot
	// applied it. In the latter case, a complete push without an ID stands for the host's original files.
	Fallback plan.Push `json:"fallback,omitzero"`
	// Switching means that the directory or the service may have another push than Live.
	Switching bool `json:"switching,omitempty"`
}

// A storedState is a State on the disk. The fallback of a complete push has a field that version 0.5
// ignores, because that version would keep it as the fallback of the next staged push.
type storedState struct {
	State
	BootFallback plan.Push `json:"boot_fallback,omitzero"`
}

// ran reports whether the ID is that of Live or Fallback.
func (s State) ran(id string) bool { return id == s.Live.ID || id == s.Fallback.ID }

// load locks the store, and reads its state.
func (s *store) load(source string) (err error) {
	s.state = State{Format: stateFormat, Source: source}
	if err := s.root.MkdirAll(treesPath, s.perm); err != nil {
		return err
	}
	if s.lock, err = s.root.OpenFile(lockPath, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return err
	}
	if err := tryLock(s.lock); err != nil {
		return err
	}
	data, err := s.root.ReadFile(statePath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	file := filepath.Join(s.location, statePath)
	stored := storedState{State: s.state}
	err = json.Unmarshal(data, &stored)
	s.state = stored.State
	if stored.BootFallback.State != "" {
		s.state.Fallback = stored.BootFallback
	}
	switch {
	case s.state.Format != stateFormat: // a syntax error leaves the field unchanged
		return fmt.Errorf("%s has format %d, but this version of meshkv reads format %d; upgrade meshkv", file, s.state.Format, stateFormat)
	case err != nil:
		return fmt.Errorf("%s is damaged: %w; delete it to apply the newest push again", file, err)
	case s.state.Source != source && s.state.Live.ID != "":
		return fmt.Errorf("the directory is a copy of %s; delete %s to replace those files with %s", s.state.Source, file, source)
	}
	s.state.Source = source
	return nil
}

// Path returns the absolute path of the directory.
func (s *store) Path() string { return s.dir.Name() }

// Location returns the absolute path of the store.
func (s *store) Location() string { return s.location }

// State returns the state that was saved last.
func (s *store) State() State { return s.state }

// Save replaces the state atomically and durably.
func (s *store) Save(state State) error {
	stored := storedState{State: state}
	if state.Live.State == plan.Complete {
		stored.Fallback, stored.BootFallback = plan.Push{}, state.Fallback
	}
	data, err := json.Marshal(stored)
	if err != nil {
		return err
	}
	if err := s.replaceFile(statePath, data); err != nil {
		return err
	}
	s.state = state
	return nil
}

func (s *store) replaceFile(name string, data []byte) error {
	return s.steps(
		func() error { return s.root.RemoveAll(scratchPath) },
		func() error { return s.root.WriteFile(scratchPath, data, s.perm&0o666) },
		func() error { return fsync(s.root, scratchPath) },
		func() error { return s.root.Rename(scratchPath, name) },
		func() error { return fsync(s.root, path.Dir(name)) },
	)
}

// steps makes changes in order, and stops at the first error.
func (s *store) steps(changes ...func() error) error {
	for _, change := range changes {
		if s.opts.BeforeStep != nil {
			s.opts.BeforeStep()
		}
		if err := change(); err != nil {
			return err
		}
	}
	return nil
}

// fsync persists files and directories. It works on several at once, so that the file system
// can combine their journal commits.
func fsync(root *os.Root, names ...string) error {
	workers := min(len(names), 16)
	results := make(chan error)
	for w := range workers {
		go func() {
			var err error
			for i := w; i < len(names) && err == nil; i += workers {
				var f *os.File
				if f, err = root.Open(names[i]); err == nil {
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

func (s *store) close() {
	s.lock.Close()
	s.root.Close()
}

// replaceJSON replaces a file with the encoding of v, unless it has those contents.
func (s *store) replaceJSON(name string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	if stored, _ := s.root.ReadFile(name); bytes.Equal(stored, data) {
		return nil
	}
	return s.replaceFile(name, data)
}

func (s *store) readJSON(name string, v any) error {
	data, err := s.root.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(data, v)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", filepath.Join(s.location, name), err)
	}
	return nil
}

// discarded reports that an edited file was saved at a path of the store.
func (s *store) discarded(name, saved string) {
	if s.opts.OnDiscard != nil {
		s.opts.OnDiscard(name, filepath.Join(s.location, saved))
	}
}

// eraseSaved deletes the edited copies within a path, except for those of the pushes that are spared.
func (s *store) eraseSaved(top string, spared func(id string) bool) error {
	pushes, err := fs.ReadDir(s.root.FS(), editedPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	saved := newSurvey(s.root)
	for _, p := range pushes {
		if name := path.Join(editedPath, p.Name(), top); !spared(p.Name()) && saved.at(name).Kind != absent {
			err = errors.Join(err, s.root.RemoveAll(name))
		}
	}
	return err
}

// MarkErased records that an erasure is finished.
func (s *store) MarkErased(id string) error {
	return s.root.MkdirAll(path.Join(erasedPath, id), s.perm)
}

// HasErased reports whether MarkErased was called for an erasure.
func (s *store) HasErased(id string) bool {
	_, err := s.root.Lstat(path.Join(erasedPath, id))
	return err == nil
}
