package incarnation

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/keyspace"
)

// maxEnded is how many ended incarnations a node remembers. It needs more than one because a run may
// stop before it has caught up with the cluster, or before a peer's transfer has arrived.
const maxEnded = 64

// endedIncs lists the incarnations whose bounded counter quota this node may inherit. They will never
// write again, and the node has all their writes. It is safe for concurrent use.
type endedIncs struct {
	mu         sync.Mutex
	incs       []crdt.Inc // oldest first
	incomplete crdt.Inc   // the incarnation that was writing at the last call of forget
}

func (e *endedIncs) add(inc crdt.Inc) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if inc != e.incomplete {
		e.incs = append(e.incs[max(0, len(e.incs)+1-maxEnded):], inc)
	}
}

// forget empties the list, and excludes the current incarnation, because the node is discarding some of their writes.
func (e *endedIncs) forget(current crdt.Inc) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.incs, e.incomplete = nil, current
}

func (e *endedIncs) list() []crdt.Inc {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.incs)
}

// ownsDataDir reports whether the node has a data directory, and has not just borrowed it.
func (m *Manager) ownsDataDir() bool { return m.cfg.DataDir != "" && m.cfg.DataDirName == m.cfg.Name }

// RecordCleanStop lets the node's next run inherit the quota of this one. The caller must have
// closed the store, with all writes on disk.
func (m *Manager) RecordCleanStop() {
	hasCounters := func(ks *keyspace.Keyspace) bool { return keyspace.QuotaSuccessor{Keyspace: ks}.HasCounters() }
	if !m.ownsDataDir() || !slices.ContainsFunc(m.cfg.Replicas.Keyspaces(), hasCounters) {
		return
	}
	if m.Cause() != keyspace.CauseDoubted { // another process may be using the same incarnation
		m.ended.add(m.cfg.Env.Writing())
	}
	var b []byte
	for _, inc := range m.ended.list() {
		b = fmt.Appendf(b, "%s\n", inc)
	}
	if err := durable.ReplaceFile(filepath.Join(m.cfg.DataDir, stoppedFile), b); err != nil {
		m.log.Warn("failed to record the clean stop; any bounded counter quota that this node still has is lost", "err", err)
	}
}

// ForgetCleanStop keeps later runs in dir from inheriting quota. It must be called before the store
// can lose a write, which may be a subtraction.
func ForgetCleanStop(dir string) error {
	switch err := os.Remove(filepath.Join(dir, stoppedFile)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	return durable.SyncDir(dir)
}

// takeStopped reads the incarnations in stoppedFile, and deletes the file. Otherwise, if a crash
// lost this run's writes, the next run would inherit the same quota again.
func (m *Manager) takeStopped() {
	if !m.ownsDataDir() {
		return
	}
	b, err := os.ReadFile(filepath.Join(m.cfg.DataDir, stoppedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err := errors.Join(err, ForgetCleanStop(m.cfg.DataDir)); err != nil {
		m.log.Warn("cannot take over the bounded counter quota that this node had before its restart", "err", err)
		return
	}
	if m.previous == 0 { // the directory is a copy of another node's, which inherits the quota itself
		return
	}
	for hex := range strings.FieldsSeq(string(b)) {
		if inc, err := strconv.ParseUint(hex, 16, 64); err == nil {
			m.ended.add(crdt.Inc(inc))
		}
	}
}
