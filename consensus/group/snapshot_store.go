package group

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/storage"
)

const (
	// retainedSnapshots is the number of snapshots kept on disk. The log retains all
	// entries after the older snapshot, so nothing is lost if the newer one is damaged.
	retainedSnapshots = 2
	// tmpSuffix ends the directory name of an incomplete snapshot.
	tmpSuffix = ".tmp"

	// snapshotReserve is the disk space, in bytes, that snapshots must leave free. On a
	// small disk, the reserve is at most an eighth of the disk. Other writes must leave
	// more space free. Snapshots are favored because they allow the log to be
	// compacted.
	snapshotReserve = 64 << 20
	// spaceCheckInterval is the number of snapshot bytes written between checks of free
	// disk space.
	spaceCheckInterval = 1 << 20
)

// errNoSpace means that the disk is too full to write a snapshot.
var errNoSpace = errors.New("not enough disk space for a snapshot")

// A snapshotStore holds one replica's snapshots. It extends raft.FileSnapshotStore by
// checking free space, and by removing the files that failed snapshots and crashes
// leave behind.
type snapshotStore struct {
	*raft.FileSnapshotStore
	dir   string
	space func(dir string) (free, size int64) // size is 0 if unknown
	log   *slog.Logger

	mu      sync.Mutex      // protects the fields below; held while files are removed
	writing map[string]bool // directory names of the snapshots being written
	checked *openSnapshot   // snapshot verified at startup and left open, so that the next Open need not verify it again
}

// openSnapshots opens the snapshot store in dir, creating the directory if necessary.
func openSnapshots(dir string, log *slog.Logger, logger hclog.Logger) (*snapshotStore, error) {
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, retainedSnapshots, logger)
	if err != nil {
		return nil, err
	}
	s := &snapshotStore{FileSnapshotStore: files, dir: filepath.Join(dir, "snapshots"), space: durable.Space, log: log, writing: make(map[string]bool)}
	s.removeIncomplete()
	return s, nil
}

// removeIncomplete deletes incomplete snapshots that are no longer being written.
// Failed deletions are retried after the next snapshot.
func (s *snapshotStore) removeIncomplete() {
	s.mu.Lock()
	defer s.mu.Unlock()
	files, err := os.ReadDir(s.dir)
	for _, f := range files {
		if strings.HasSuffix(f.Name(), tmpSuffix) && !s.writing[f.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(s.dir, f.Name())))
		}
	}
	if err != nil {
		s.log.Warn("cannot remove incomplete Raft snapshots; will retry after the next snapshot", "err", err)
	}
}

// checkSpace returns errNoSpace if writing n more bytes would use up the reserve.
func (s *snapshotStore) checkSpace(n int64) error {
	if free, size := s.space(s.dir); size > 0 && free-n < min(snapshotReserve, size/8) {
		return fmt.Errorf("%w: only %d MiB are free", errNoSpace, free>>20)
	}
	return nil
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := s.checkSpace(spaceCheckInterval); err != nil {
		return nil, err
	}
	s.mu.Lock()
	inner, err := s.FileSnapshotStore.Create(version, index, term, c, configIndex, t)
	if err == nil {
		s.writing[inner.ID()+tmpSuffix] = true
	}
	s.mu.Unlock()
	if err != nil {
		s.removeIncomplete()
		return nil, err
	}
	return &snapshotSink{SnapshotSink: inner, store: s}, nil
}

// A snapshotSink fails before it fills the disk, and removes its files if it does not
// complete.
type snapshotSink struct {
	raft.SnapshotSink
	store     *snapshotStore
	unchecked int // bytes written since free space was last checked
}

// Write implements io.Writer.
func (k *snapshotSink) Write(b []byte) (int, error) {
	if k.unchecked += len(b); k.unchecked >= spaceCheckInterval {
		k.unchecked = 0
		if err := k.store.checkSpace(spaceCheckInterval); err != nil {
			return 0, err
		}
	}
	return k.SnapshotSink.Write(b)
}

// Close implements io.Closer.
func (k *snapshotSink) Close() error {
	if err := durable.SimulateSync(k.store.dir); err != nil {
		return errors.Join(err, k.Cancel())
	}
	return k.finish(k.SnapshotSink.Close())
}

// Cancel implements raft.SnapshotSink.
func (k *snapshotSink) Cancel() error { return k.finish(k.SnapshotSink.Cancel()) }

func (k *snapshotSink) finish(err error) error {
	k.store.mu.Lock()
	delete(k.store.writing, k.ID()+tmpSuffix)
	k.store.mu.Unlock()
	k.store.removeIncomplete()
	return err
}

// An openSnapshot is a snapshot that is open for reading, with its metadata.
type openSnapshot struct {
	io.ReadCloser
	meta *raft.SnapshotMeta
}

// Open implements raft.SnapshotStore.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	o := s.checked
	s.checked = nil
	s.mu.Unlock()
	if o != nil && o.meta.ID == id {
		return o.meta, o, nil
	}
	if o != nil {
		_ = o.Close()
	}
	meta, r, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	return meta, &openSnapshot{r, meta}, nil
}

// snapshotMetaOf returns the metadata of the snapshot reader that Raft passes to
// FSM.Restore.
func snapshotMetaOf(r io.ReadCloser) (*raft.SnapshotMeta, error) {
	if w, ok := r.(raft.ReadCloserWrapper); ok {
		r = w.WrappedReadCloser()
	}
	if o, ok := r.(*openSnapshot); ok {
		return o.meta, nil
	}
	return nil, fmt.Errorf("internal error: Raft passed a snapshot reader of unexpected type %T", r)
}

// compactionLimit returns the highest log index that may be deleted, which is the index
// of the older snapshot. It returns 0 if nothing may be deleted.
func (s *snapshotStore) compactionLimit() uint64 {
	list, err := s.List()
	if err != nil || len(list) < retainedSnapshots {
		return 0
	}
	return list[len(list)-1].Index
}

// newest returns the index of the newest snapshot, or 0 if there is none.
func (s *snapshotStore) newest() uint64 {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return 0
	}
	return list[0].Index
}

// largest returns the size of the largest snapshot in bytes, or 0 if there is none.
func (s *snapshotStore) largest() (size uint64) {
	list, _ := s.List() // Raft reports the same error
	for _, m := range list {
		size = max(size, uint64(m.Size))
	}
	return size
}

// keyRequiredSnapshot is the StableStore key that requireSnapshot writes.
var keyRequiredSnapshot = []byte("RequiredSnapshot")

// requireSnapshot records in the stable store that the replica needs a snapshot
// covering the given index. It is called before the log is emptied. Without this
// record, a replica with an empty log and a deleted snapshot would look like a new
// replica at the next start.
func requireSnapshot(log logstore.Log, index uint64) error {
	if index == 0 {
		return nil
	}
	return log.SetUint64(keyRequiredSnapshot, index)
}

// requiredSnapshot returns the index that requireSnapshot recorded, or 0.
func requiredSnapshot(log logstore.Log) (uint64, error) {
	index, err := log.GetUint64(keyRequiredSnapshot)
	if oldmessage.StoreLacksKey.Is(err) {
		return 0, nil
	}
	return index, err
}

// check finds the newest intact snapshot, and verifies it by reading it in full. If the
// log continues from that snapshot, check removes any newer, damaged snapshots. If
// there is a gap, entries that this replica acknowledged are missing, and Raft would
// panic. In that case check changes nothing and returns an error that matches
// storage.ErrDamaged.
func (s *snapshotStore) check(log logstore.Log) error {
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	required, err := requiredSnapshot(log)
	if err != nil {
		return err
	}
	list, err := s.List()
	if err != nil {
		return err
	}
	var damage error
	intact := len(list)
	from := uint64(0) // last index in the newest intact snapshot
	for i, m := range list {
		meta, r, err := s.Open(m.ID)
		if err == nil && !strings.HasPrefix(m.ID, fmt.Sprintf("%d-%d-", m.Term, m.Index)) {
			err = errors.Join(errors.New("corrupt snapshot: the snapshot's directory name does not match the term and index in its metadata"), r.Close())
		}
		if err != nil {
			damage = errors.Join(damage, fmt.Errorf("snapshot %s: %w", m.ID, err))
			continue
		}
		intact, from = i, meta.Index
		s.checked = r.(*openSnapshot) // s.Open always returns this type
		break
	}
	// Fail if entries are missing between the snapshot and the log. If the log is
	// empty, only the newest snapshot has all entries, so that snapshot must exist and
	// be intact.
	if first > from+1 || first == 0 && (damage != nil || from < required) {
		s.release()
		return &storage.DamageError{File: s.dir, Reason: fmt.Sprintf("Raft entries are missing: the log starts at entry %d, but the newest intact snapshot ends at %d", first, from), Cause: damage}
	}
	for _, m := range list[:intact] {
		s.log.Warn("removing damaged snapshot; no data is lost, because an older snapshot and the log cover it", "snapshot", m.ID, "err", damage)
		if err := os.RemoveAll(filepath.Join(s.dir, m.ID)); err != nil {
			s.release()
			return err
		}
	}
	return nil
}

// release closes the snapshot that the check method left open, unless Open has already
// handed that snapshot to a caller.
func (s *snapshotStore) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.checked != nil {
		_ = s.checked.Close()
		s.checked = nil
	}
}
