package services

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
)

// A mark is an empty file which records that a service or the node is in maintenance, without the
// reason. It needs no free block, so it can be created on a full disk.
//
// A held service has a mark whenever it is in maintenance. Any other definition has one from a
// save that has found the disk full until its next successful save.

// mark returns the name of the mark of d.
func (d *definition) mark() string {
	sum, ext := sha256.Sum256([]byte(d.Service.Name+"\x00"+d.Service.ID)), drainedExt
	if d.held {
		ext = heldExt
	}
	return hex.EncodeToString(sum[:16]) + ext
}

// applyMarks puts the stored definitions that have a mark into maintenance.
func (c *storeContents) applyMarks() {
	node := &definition{restored: true}
	if c.marks[node.mark()] && !slices.ContainsFunc(c.definitions, func(d *definition) bool { return d.Service.ID == "" }) {
		c.definitions = append(c.definitions, node)
	}
	for _, d := range slices.AppendSeq(slices.Clone(c.definitions), maps.Values(c.additions)) {
		if c.marks[d.mark()] {
			c.marked, d.Maintenance = append(c.marked, *d), true
			delete(c.marks, d.mark())
		}
	}
}

// saveAsMark sets or removes the mark of next, whose file cannot replace onDisk. One of the two may be nil. It
// reports whether the next run will see the maintenance of next.
func (s store) saveAsMark(onDisk, next *definition) bool {
	if next != nil && next.Maintenance {
		return s.mark(next.mark()) == nil
	}
	return s.unmark(cmp.Or(next, onDisk).mark()) == nil && (onDisk == nil || !onDisk.Maintenance)
}

// mark durably creates the named mark.
func (s store) mark(name string) error {
	if s.dir == "" {
		return nil
	}
	if err := s.create(); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(s.dir, name), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return errors.Join(f.Close(), durable.SyncDir(s.dir))
}

// unmark durably removes the named mark, if it exists.
func (s store) unmark(name string) error {
	if s.dir == "" {
		return nil
	}
	switch err := os.Remove(filepath.Join(s.dir, name)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return durable.SyncDir(s.dir)
}

// heldMarks returns the marks that held services need: those of the current entries and, until the
// grace period ends, those of the previous run.
func (r *registry) heldMarks() map[string]bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	marks := make(map[string]bool)
	for name := range r.marks {
		if filepath.Ext(name) == heldExt && time.Now().Before(r.graceEnds) {
			marks[name] = true
		}
	}
	for _, e := range r.entries {
		if e.held && e.Maintenance {
			marks[e.mark()] = true
		}
	}
	return marks
}

// saveHeldMarks makes the store have the marks that held services need. It updates onDisk, which
// lists those that it has. It holds no lock while it writes, because a hold never waits for the disk.
func (r *registry) saveHeldMarks(onDisk map[string]bool) (err error) {
	defer func() { r.marksFailing.Store(err != nil) }()
	wanted := r.heldMarks()
	for name := range onDisk {
		if !wanted[name] {
			if err := r.store.unmark(name); err != nil {
				return err
			}
			delete(onDisk, name)
		}
	}
	for name := range wanted {
		if !onDisk[name] {
			if err := r.store.mark(name); err != nil {
				return err
			}
			onDisk[name] = true
		}
	}
	return nil
}
