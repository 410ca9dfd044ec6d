package incarnation

import (
	"log/slog"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/system"
)

// maxRejectedLogged bounds the keys that one call of NoteRejected logs.
const maxRejectedLogged = 100

// Notices queues what the replicas learn about incarnations, from the moment they are opened,
// until the [Manager] acts on it. It is safe for concurrent use.
type Notices struct {
	owners *keyspace.Owners
	drops  *report.Drops
	log    *slog.Logger

	// Each of these channels signals one event, and has capacity 1.
	lost   chan struct{} // a replica can no longer write under this node's incarnation
	closed chan struct{} // pendingClosed may have grown

	mu            sync.Mutex // protects pendingClosed
	pendingClosed []crdt.Inc // ended incarnations that one local replica has learned of, and the others have not
}

// NewNotices returns an empty queue.
func NewNotices(owners *keyspace.Owners, drops *report.Drops, log *slog.Logger) *Notices {
	return &Notices{owners: owners, drops: drops, log: log, lost: make(chan struct{}, 1), closed: make(chan struct{}, 1)}
}

// NoteLost asks the manager to switch this node to a new incarnation (writer ID). A
// replica calls it when the current incarnation can no longer write, because other
// nodes have closed it or another process has written under it. NoteLost implements
// keyspace.Env.Lost and never blocks.
func (n *Notices) NoteLost() { wait.Notify(n.lost) }

// NoteRejected counts and logs values that a replica had to discard because this node was
// away for too long. It implements keyspace.Env.Rejected.
func (n *Notices) NoteRejected(name string, cells []*crdt.Cell) {
	n.drops.AddN("rejected_cell", len(cells))
	if system.IsReadOnly(name) {
		return // nothing to warn of: the node rewrites its system keys automatically
	}
	for _, c := range cells[:min(len(cells), maxRejectedLogged)] {
		n.log.Warn("value rejected after a long absence of this node from the cluster: the value was discarded, so put the key again if you still need it", "keyspace", name, "key", c.Key,
			"version", c.Dot.String())
	}
}

// NoteClosed queues incarnations that one replica has found to be closed, so that
// [Manager.PropagateClosed] can pass them to the other replicas. It implements
// keyspace.Env.Closed and never blocks.
func (n *Notices) NoteClosed(incs []crdt.Inc) {
	n.mu.Lock()
	for _, inc := range incs {
		if n.owners.Get(inc).State != crdt.OwnerClosed && !slices.Contains(n.pendingClosed, inc) {
			n.pendingClosed = append(n.pendingClosed, inc)
		}
	}
	n.mu.Unlock()
	wait.Notify(n.closed)
}

// takeClosed removes and returns the incarnations that NoteClosed has queued.
func (n *Notices) takeClosed() []crdt.Inc {
	n.mu.Lock()
	defer n.mu.Unlock()
	incs := n.pendingClosed
	n.pendingClosed = nil
	return incs
}
