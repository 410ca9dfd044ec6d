package peers

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/container/syncmap"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/report"
)

// A Table holds the peers to which a node has an established link. Lookups take no lock.
type Table struct {
	now        func() time.Time
	drops      *report.Drops
	peers      syncmap.Map[gossip.PeerID, *Peer]
	everLinked atomic.Bool
	version    atomic.Uint64 // incremented after the result of facts has changed
	changed    chan struct{} // signaled when a link is added or removed; capacity 1
	pacer      pacer         // shared by the senders of all peers
}

// NewTable returns an empty table. The function now reads the node's wall clock, and
// the counter records discarded frames.
func NewTable(now func() time.Time, drops *report.Drops) *Table {
	return &Table{now: now, drops: drops, peers: syncmap.New[gossip.PeerID, *Peer](), changed: make(chan struct{}, 1)}
}

// Add inserts p into the table.
func (t *Table) Add(p *Peer) {
	t.peers.Store(p.ID, p)
	t.everLinked.Store(true)
	t.noteChange()
}

// Remove deletes p from the table.
func (t *Table) Remove(p *Peer) {
	t.peers.Delete(p.ID)
	t.noteChange()
}

func (t *Table) noteChange() {
	t.version.Add(1)
	wait.Notify(t.changed)
}

// facts returns what each linked peer has stated, by name. While a peer's old link is still
// closing, the facts are those of its newer incarnation.
func (t *Table) facts() map[string]linkFacts {
	all := make(map[string]linkFacts, t.peers.Size())
	for _, p := range t.peers.Range {
		if inc := crdt.Inc(p.Link.Peer.Inc); inc > all[p.Name()].inc {
			all[p.Name()] = linkFacts{inc: inc, level: p.Link.Peer.Level, interest: p.Interest()}
		}
	}
	return all
}

// Len returns the number of established links.
func (t *Table) Len() int { return t.peers.Size() }

// EverLinked reports whether the node has had a link since it started.
func (t *Table) EverLinked() bool { return t.everLinked.Load() }

// LastPong returns when a linked peer last answered a ping, and whether there is a link at all.
func (t *Table) LastPong() (last time.Time, linked bool) {
	for _, p := range t.peers.Range {
		linked = true
		if at := p.Link.LastPong(); at.After(last) {
			last = at
		}
	}
	return last, linked
}

// All returns the peers, sorted by ID.
func (t *Table) All() []*Peer {
	all := make([]*Peer, 0, t.peers.Size())
	t.peers.Range(func(_ gossip.PeerID, p *Peer) bool {
		all = append(all, p)
		return true
	})
	slices.SortFunc(all, func(a, b *Peer) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// LinkedTo returns the newest incarnation of the named node to which there is a link.
func (t *Table) LinkedTo(name string) (inc crdt.Inc, ok bool) {
	t.peers.Range(func(_ gossip.PeerID, p *Peer) bool {
		if p.Name() == name {
			inc, ok = max(inc, crdt.Inc(p.Link.Peer.Inc)), true
		}
		return true
	})
	return inc, ok
}

// Wake implements keyspace.Waker. It notifies a peer's sender that the keyspace with the
// given ID has data for that peer.
func (t *Table) Wake(keyspace string, peer gossip.PeerID) {
	if p, ok := t.peers.Load(peer); ok {
		p.markDirty(keyspace)
	}
}
