// Package removed keeps removed keyspaces for their history period, so that an admin can restore
// them. docs/design/erasure.md has the design.
//
// Before a node deletes its replica of a removed keyspace, it saves the last state as a *copy*, in the
// format of package backup, and what that omits in the files of package original. They are readable only
// while the keyspace registry has a record of the removal. That record expires with the history period,
// and the files are deleted soon after.
package removed

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/system"
)

// Dir is the subdirectory of the data directory that holds the copies. Their names have the form
// NAME#MODE#GENERATION#WRITES#ERASED; see position. The other files add #FILE, so version 0.5 deletes
// them. That is intended, because it could not erase from them.
const Dir = "removed"

const (
	// nameLayout cannot change, because every version deletes the files in Dir that have another.
	nameLayout = "%s#%s#%d#%d#%d"
	tempFile   = "new"
	// diskReserve is the disk space that copies leave free, or a third of a small disk. It is more
	// than the reserve at which the node rejects writes, so that copies never cause that.
	diskReserve = 2 * capacity.DiskReserve
	// maxMemoryBytes bounds the copies of a node that has no disk.
	maxMemoryBytes = 64 << 20
	// unrecordedGrace is how long a copy is kept without a record of its removal. The record may
	// arrive after the removal, and a clock that is ahead may hide it for a while.
	unrecordedGrace = 10 * time.Minute
	// shortageGrace is how long the disk must be short of space before copies are deleted.
	shortageGrace = time.Minute
)

var errNoSpace = errors.New("the node is short of space")

// A position says how current the replica was when it was saved.
type position struct {
	writes uint64 // the number of writes or, in a strong keyspace, the last revision known to be committed
	// erased is the time, in Unix nanoseconds, of the last erasure in an eventual keyspace whose
	// preceding writes the replica had seen.
	erased int64
}

// A file identifies one of the files of a removed keyspace.
type file struct {
	system.Generation
	name original.Name
}

// A stored is a file that is complete, or being written.
type stored struct {
	position
	size     int64
	saving   bool
	data     []byte    // the contents, if the node has no disk
	recorded time.Time // when the record of the removal was last seen, or the copy was added
}

// A store holds the copies of one node. It is safe for concurrent use.
type store struct {
	dir   string // empty if the node has no disk
	space func(dir string) (free, size int64)
	log   *slog.Logger

	lastAmple time.Time // when the disk last had enough space; used only by sweep

	writing iomutex.Mutex // held while a file is written or deleted; acquired before mu
	mu      sync.Mutex    // protects copies
	copies  map[file]stored
}

// openStore finds the copies in dir, and deletes one that a crash has left incomplete.
func openStore(dir string, log *slog.Logger) *store {
	s := &store{dir: dir, space: durable.Space, log: log, lastAmple: time.Now(), copies: make(map[file]stored)}
	files, _ := os.ReadDir(dir) // the directory usually does not exist
	for _, f := range files {
		parts := strings.Split(f.Name(), "#")
		info, err := f.Info()
		var name original.Name
		if len(parts) == 6 && parts[5] != "" {
			parts, name = parts[:5], original.Name(parts[5])
		}
		if err != nil || len(parts) != 5 || !name.Valid() {
			_ = os.Remove(filepath.Join(dir, f.Name())) // the next start tries again
			continue
		}
		number, _ := strconv.ParseUint(parts[2], 10, 64)
		writes, _ := strconv.ParseUint(parts[3], 10, 64)
		erased, _ := strconv.ParseInt(parts[4], 10, 64)
		g := system.Generation{Name: parts[0], Mode: client.Mode(parts[1]), Number: number}
		found, kept := file{g, name}, stored{position: position{writes, erased}, size: info.Size(), recorded: time.Now()}
		if other, twice := s.copies[found]; twice { // a crash has interrupted a replacement
			if other.writes > kept.writes {
				kept, other = other, kept
			}
			_ = s.unlink(found, other.position) // the next start tries again
		}
		s.copies[found] = kept
	}
	return s
}

func (s *store) path(f file, at position) string {
	name := fmt.Sprintf(nameLayout, f.Name, f.Mode, f.Number, at.writes, at.erased)
	if f.name != original.Copy {
		name += "#" + string(f.name)
	}
	return filepath.Join(s.dir, name)
}

func (s *store) all() map[file]stored {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.copies)
}

func (s *store) get(f file) (stored, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c, ok := s.copies[f]
	return c, ok
}

// begin announces a file that save is going to write. It reports false if the file exists.
func (s *store) begin(f file) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, exists := s.copies[f]
	if !exists {
		s.copies[f] = stored{saving: true}
	}
	return !exists
}

// save writes or replaces f. An existing file stays if that fails, or if it has more writes, as it may
// after a concurrent handover.
func (s *store) save(f file, at position, write func(io.Writer) error) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if c, _ := s.get(f); c.writes > at.writes {
		return nil
	}
	var memory bytes.Buffer
	out := &boundedWriter{store: s, to: &memory}
	var err error
	if s.dir == "" {
		err = write(out)
	} else {
		err = s.writeFile(s.path(f, at), out, write)
	}
	if err != nil {
		return err
	}
	s.mu.Lock()
	old, replaces := s.copies[f]
	s.copies[f] = stored{position: at, size: out.size, data: memory.Bytes(), recorded: time.Now()}
	s.mu.Unlock()
	if replaces && !old.saving && old.position != at {
		return s.unlink(f, old.position)
	}
	return nil
}

func (s *store) unlink(f file, at position) error {
	if s.dir == "" {
		return nil
	}
	if err := os.Remove(s.path(f, at)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDir(s.dir)
}

func (s *store) writeFile(path string, out *boundedWriter, write func(io.Writer) error) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	temp := filepath.Join(s.dir, tempFile)
	f, err := os.OpenFile(temp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(temp) // fails after the rename
	out.to = f
	buffered := bufio.NewWriterSize(out, 1<<20)
	if err := errors.Join(write(buffered), buffered.Flush(), durable.SyncFile(f), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(temp, path); err != nil {
		return err
	}
	return errors.Join(durable.SyncDir(s.dir), durable.SyncDir(filepath.Dir(s.dir)))
}

// A boundedWriter fails instead of using space that the node needs.
type boundedWriter struct {
	store *store
	to    io.Writer
	size  int64
}

func (w *boundedWriter) Write(b []byte) (int, error) {
	w.size += int64(len(b))
	needed := int64(len(b))
	if w.store.dir == "" {
		needed = w.size
	}
	if w.store.available() < needed {
		return 0, errNoSpace
	}
	return w.to.Write(b)
}

// available returns how many more bytes the copies may use, which may be negative.
func (s *store) available() int64 {
	if s.dir == "" {
		left := int64(maxMemoryBytes)
		for _, c := range s.all() {
			left -= c.size
		}
		return left
	}
	free, size := s.space(s.dir)
	if size == 0 { // unknown
		return math.MaxInt64
	}
	return free - min(diskReserve, size/3)
}

// open returns the contents of the complete file f, and a function that releases them.
func (s *store) open(f file) (_ io.ReaderAt, release func() error, err error) {
	c, ok := s.get(f)
	switch {
	case !ok || c.saving:
		return nil, nil, fmt.Errorf("%w: this node has no copy of the removed keyspace %s", client.ErrNotFound, f.Name)
	case s.dir == "":
		return bytes.NewReader(c.data), func() error { return nil }, nil
	}
	contents, err := os.Open(s.path(f, c.position))
	return contents, contents.Close, err
}

func (s *store) delete(f file) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	if c, ok := s.get(f); ok && !c.saving {
		if err := s.unlink(f, c.position); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.copies, f)
	return nil
}

// sweep deletes the files whose removal has not been among the records for unrecordedGrace. The
// records are sorted newest first. If the disk stays short of space, it also deletes those of the oldest.
func (s *store) sweep(records []client.RemovedKeyspace) {
	var oldest *system.Generation
	s.mu.Lock()
	files := make(map[system.Generation][]file)
	for f, c := range s.copies {
		if !c.saving {
			files[f.Generation] = append(files[f.Generation], f)
		}
	}
	for i := range records {
		g := system.GenerationOf(&records[i])
		for _, f := range files[g] {
			c := s.copies[f]
			c.recorded = time.Now()
			s.copies[f], oldest = c, &g
		}
	}
	s.mu.Unlock()
	if oldest == nil || s.available() >= 0 {
		s.lastAmple = time.Now()
	}
	short := time.Since(s.lastAmple) >= shortageGrace
	for f, c := range s.all() {
		evict := short && f.Generation == *oldest
		if c.saving || !evict && time.Since(c.recorded) < unrecordedGrace {
			continue
		}
		if evict {
			s.log.Warn("deleting the copy of a removed keyspace before the end of its history period, because the disk is nearly full", "keyspace", f.Name)
		}
		if err := s.delete(f); err != nil {
			s.log.Warn("cannot delete the copy of a removed keyspace; will retry", "keyspace", f.Name, "err", err)
		}
	}
}
