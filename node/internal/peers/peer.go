package peers

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/holdings"
)

// An Exchange runs an additional protocol over the control frames of one link. Secured
// clusters use it to replicate revocations, permissions and other security records.
type Exchange interface {
	// Pending reports whether Send has something to write.
	Pending() bool
	// Send writes the pending control frames, if there are any.
	Send(write func(frame []byte) error) error
	// Receive handles a control frame. An error closes the link.
	Receive(kind byte, payload []byte) error
	// Close is called when the link has ended.
	Close()
}

// PeerID returns the ID by which keyspaces know one incarnation of a node.
func PeerID(name string, inc crdt.Inc) gossip.PeerID {
	return gossip.PeerID(name + "/" + inc.String())
}

// A Peer is the local end of an established link to another node.
type Peer struct {
	ID   gossip.PeerID
	Link *mesh.Link
	// Exchange is nil unless the link is encrypted. It must be set before [Table.Serve].
	Exchange Exchange

	wake        chan struct{}                     // wakes the sender; capacity 1
	interestDue atomic.Bool                       // the list of this node's keyspaces (holdings.Interest) must be sent
	finishing   atomic.Bool                       // Finish was called: the sender stops after one more pass over the keyspaces
	interest    atomic.Pointer[holdings.Interest] // the keyspaces that the peer last announced

	mu    sync.Mutex          // protects dirty
	dirty map[string]struct{} // IDs of the keyspaces that have data for the peer
}

// NewPeer returns the peer at the other end of l.
func NewPeer(l *mesh.Link) *Peer {
	return &Peer{
		ID:    PeerID(l.Peer.Name, crdt.Inc(l.Peer.Inc)),
		Link:  l,
		wake:  make(chan struct{}, 1),
		dirty: make(map[string]struct{}),
	}
}

// Name returns the peer's node name.
func (p *Peer) Name() string { return p.Link.Peer.Name }

// Interest returns the keyspaces that the peer last announced, or nil before its first
// announcement. The caller must not modify the result.
func (p *Peer) Interest() *holdings.Interest { return p.interest.Load() }

// Wake makes the sender check for pending frames. It never blocks.
func (p *Peer) Wake() { wait.Notify(p.wake) }

// Announce schedules sending the list of keyspaces that this node replicates. If a
// keyspace gets data for the peer after this call, the list is sent before that data.
func (p *Peer) Announce() {
	p.interestDue.Store(true)
	p.Wake()
}

// Finish starts a graceful close: the sender writes one more round of frames, and the
// link ends when the peer has read them.
func (p *Peer) Finish() {
	p.finishing.Store(true)
	p.Wake()
}

// markDirty records that a keyspace has data for the peer, and wakes the sender.
func (p *Peer) markDirty(keyspace string) {
	p.mu.Lock()
	p.dirty[keyspace] = struct{}{}
	p.mu.Unlock()
	p.Wake()
}

// dirtyKeyspaces returns a copy of the dirty set. Keyspaces call markDirty with their own
// mutex held, so calling into a keyspace under p.mu could deadlock.
func (p *Peer) dirtyKeyspaces() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Keys(p.dirty))
}

// takeDirty moves the dirty set into dst.
func (p *Peer) takeDirty(dst map[string]struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.Copy(dst, p.dirty)
	clear(p.dirty)
}

// hasControlFrames reports whether a control frame is waiting to be sent.
func (p *Peer) hasControlFrames() bool {
	return p.interestDue.Load() || p.Exchange != nil && p.Exchange.Pending()
}
