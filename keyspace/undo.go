package keyspace

import (
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/fingerprint"
)

// An Undo gives package node access to the on-disk history of a [Keyspace]. It is not covered
// by the compatibility promise.
type Undo struct{ k *Keyspace }

// Undo returns the keyspace's interface to its on-disk history.
func (k *Keyspace) Undo() Undo { return Undo{k} }

// Log returns the log that records the keyspace's changes, or nil.
func (u Undo) Log() *undolog.Log {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.k.undoLog
}

// Open starts to record the keyspace's changes in the named log, until the keyspace is dropped. It
// does nothing while the files of an erased log with that name remain. complete is ignored, because
// the log itself notices an initial sync.
func (u Undo) Open(s *undolog.Store, name string, retention time.Duration, complete bool) {
	k := u.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.done {
		return
	}
	log := s.Open(name)
	if log == nil {
		return
	}
	log.SetRetention(retention)
	root := func() uint64 {
		data, _ := k.rep.Root()
		return data.Hash
	}
	clockLag := func(node string) time.Duration {
		for _, l := range k.rep.Links() {
			steady := l.Heard && l.ClockOffsetAge >= time.Minute       // a stalled link briefly looks like a slow clock
			if steady && strings.HasPrefix(string(l.Peer), node+"/") { // the peer's incarnation follows
				return max(-l.ClockOffset, 0)
			}
		}
		return 0
	}
	k.undoLog = log
	log.Attach(undolog.Replica{Mu: &k.mu, Root: root, Clock: k.rep.Replica().Clock, Node: k.writerName, ClockLag: clockLag})
}

// Erase stops recording, and erases the log.
func (u Undo) Erase() {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	if log := u.k.undoLog; log != nil {
		u.k.detachUndoLog()
		log.Delete()
	}
}

// detachUndoLog stops recording. The caller must hold k.mu.
func (k *Keyspace) detachUndoLog() {
	if k.undoLog != nil {
		k.undoLog.Detach()
		k.undoLog = nil
	}
}

// recordUndo appends ch to k.undoLog, which must not be nil. The caller must hold k.mu.
func (k *Keyspace) recordUndo(ch *crdt.Changes) {
	k.undoLog.Append(ch, undolog.Source{
		NowMs: k.nowMs, Self: k.rep.Replica().Inc(), Author: k.author, Newest: k.rep.MaxHLC(), Stale: k.stale, Repair: k.repaired, Joining: k.joining,
	})
	k.repaired = false
}

// Cells returns the live cells of key.
func (u Undo) Cells(key string) []*crdt.Cell {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.k.index.ByKey(key)
}

// Fingerprint hashes the whole contents of key; see client.Call.IfFingerprint.
func (u Undo) Fingerprint(key string, nowMs int64) uint64 {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return fingerprint.OfKey(u.k.visibleContents(key, nowMs))
}

// CellsAt returns the live cells of key that have the given path.
func (u Undo) CellsAt(key, path string) []*crdt.Cell {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	return u.k.index.ByPath(nil, key, path)
}

// AppendCells appends the live cells of a few keys that have the prefix and are >= from. next is
// the key with which to continue, or empty.
func (u Undo) AppendCells(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string) {
	u.k.mu.Lock()
	defer u.k.mu.Unlock()
	_, next, _ = u.k.page(nil, prefix, from, func(key string) *crdt.Cell {
		cells = append(cells, u.k.index.ByKey(key)...)
		return nil
	})
	return cells, next
}

// Writer returns the name of the node that has written as inc.
func (u Undo) Writer(inc crdt.Inc) string { return u.k.writerName(inc) }

// Resolve returns the value that a key had at atMs, given the cells that it had, in path order.
// It returns the value both as an entry and as the changes that would recreate it. The entry is
// nil if the key had no value. Nothing records when a node had failed, so an ephemeral cell
// counts until it was removed. Resolve modifies cells.
func (u Undo) Resolve(cells []*crdt.Cell, atMs int64) (*client.Entry, []client.Change, error) {
	e := keyEncoder{visible: func(res *crdt.Resolution, c *crdt.Cell) bool {
		return res.Visible(c, atMs, crdt.OwnerAlive) == crdt.Shown
	}}
	shown, expires, err := e.appendChanges(cells)
	if shown == nil || err != nil {
		return nil, nil, err
	}
	entry := client.Entry{Key: shown.Key, Type: typeOf(shown.Kind)}
	if shown.Kind == crdt.KindRegister {
		entry = u.k.entry(shown)
	}
	entry.Expires = expires
	return &entry, e.changes, nil
}
