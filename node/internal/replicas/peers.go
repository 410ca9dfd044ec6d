package replicas

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A peerState records which replicas replicate over one link. It is protected by Set.mu.
type peerState struct {
	peer     *peers.Peer
	attached map[string]attachment // by keyspace name
	done     chan struct{}         // closed when the peer has been removed from the set
}

// An attachment records what a replica was last told about one link, so that only
// changes need to be passed on.
type attachment struct {
	replica  *Replica
	role     gossip.Role
	sameZone bool // the peer is in this node's zone
	stalled  bool // see mesh.Link.AfterStall
}

// ServeLinks replicates keyspaces over each link that it receives from the channel,
// until ctx is done or the channel is closed. newExchange returns the handler for a
// link's security records, or nil if the link needs none.
func (s *Set) ServeLinks(ctx context.Context, links <-chan *mesh.Link, newExchange func(l *mesh.Link, wake func()) peers.Exchange) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case l, ok := <-links:
			if !ok {
				return
			}
			wg.Go(func() {
				p := peers.NewPeer(l)
				if p.Exchange = newExchange(l, p.Wake); p.Exchange != nil {
					defer p.Exchange.Close()
				}
				s.servePeer(ctx, p)
			})
		}
	}
}

func (s *Set) servePeer(ctx context.Context, p *peers.Peer) {
	if !s.admitPeer(ctx, p) {
		return
	}
	s.cfg.Topology.Invalidate()
	log := s.log.With("peer", p.Name())
	log.Log(ctx, s.linkLogLevel(p), "link up", "addr", p.Link.Addr())

	err := s.cfg.Links.Serve(ctx, p, s)

	s.mu.Lock()
	s.removePeer(p)
	s.mu.Unlock()
	s.cfg.Topology.Invalidate()
	if ctx.Err() == nil {
		log.Log(ctx, s.linkLogLevel(p), "link down", "err", err)
	}
}

// linkLogLevel returns the level at which to log that p's link has opened or closed. That is
// routine outside a full mesh, because the neighbors change with the members.
func (s *Set) linkLogLevel(p *peers.Peer) slog.Level {
	if s.cfg.Topology.Role("", p.Name()) == gossip.RoleDirect {
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

// admitPeer adds p to the set. It returns false if p's link is already obsolete. If
// there is an older link to the same peer, admitPeer closes that link and waits for its
// goroutines to exit first.
func (s *Set) admitPeer(ctx context.Context, p *peers.Peer) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.Link.Err() != nil { // the mesh has already replaced the link with a newer one
		return false
	}
	if old := s.peers[p.ID]; old != nil {
		old.peer.Link.Close()
		s.mu.Unlock()
		canceled := false
		select {
		case <-old.done:
		case <-ctx.Done():
			canceled = true
		}
		s.mu.Lock()
		if canceled || s.peers[p.ID] != nil { // yet another link to the peer may have been added while s.mu was unlocked
			p.Link.Close()
			return false
		}
	}
	s.addPeer(p)
	return true
}

// addPeer registers p and attaches the system keyspaces to it. The caller holds s.mu.
func (s *Set) addPeer(p *peers.Peer) {
	s.peers[p.ID] = &peerState{peer: p, attached: make(map[string]attachment), done: make(chan struct{})}
	s.firstRoundsEnd.Store(new(time.Now().Add(firstRoundGrace)))
	s.cfg.Links.Add(p)
	p.Announce()
	s.apply(s.cfg.Now(), holdings.Link{Peer: string(p.ID)}, nil)
	s.cfg.Env.Doze.Notify(nil) // wake the tick loop: a node that was cut off can sync again
}

// removePeer detaches all replicas from p and unregisters it. The caller holds s.mu.
func (s *Set) removePeer(p *peers.Peer) {
	s.apply(s.cfg.Now(), holdings.Unlink{Peer: string(p.ID)}, nil)
	s.cfg.Links.Remove(p)
	close(s.peers[p.ID].done)
	delete(s.peers, p.ID)
}

// attach starts to replicate a keyspace over a link. The caller holds s.mu.
func (s *Set) attach(now time.Time, e holdings.Up) {
	st := s.peers[gossip.PeerID(e.Peer)]
	if st == nil {
		return
	}
	p, r := st.peer, s.Get(e.ID.Name)
	a := attachment{r, s.cfg.Topology.Role(e.ID.Name, p.Name()), p.Link.Peer.Zone == s.cfg.Zone, p.Link.AfterStall()}
	st.attached[e.ID.Name] = a
	r.Keyspace.LinkUp(now, p.ID, a.role)
	r.Keyspace.SetNear(p.ID, a.sameZone)
	r.Keyspace.SetStalled(p.ID, a.stalled)
	r.Keyspace.SetRTT(p.ID, p.Link.RTT())
}

// detach stops replicating a keyspace over a link. The caller holds s.mu.
func (s *Set) detach(now time.Time, e holdings.Down) {
	if st := s.peers[gossip.PeerID(e.Peer)]; st != nil {
		st.attached[e.ID.Name].replica.Keyspace.LinkDown(now, st.peer.ID)
		delete(st.attached, e.ID.Name)
	}
}

// SetDisconnected detaches r from all links, or attaches it again.
func (s *Set) SetDisconnected(r *Replica, disconnected bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Get(r.ID.Name) == r {
		s.apply(s.cfg.Now(), holdings.Disconnect{Name: r.ID.Name, On: disconnected}, nil)
	}
	s.cfg.Topology.Invalidate()
}

// ApplyTopology implements peers.Replicas. It updates the role and the zone of each
// link in each replica.
func (s *Set) ApplyTopology(zones map[string]string) {
	now := s.cfg.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.cfg.Links.All() {
		st := s.peers[p.ID]
		if st == nil {
			continue
		}
		zone, known := zones[p.Name()] // a link can come up before membership reports the peer
		for name, a := range st.attached {
			if sameZone := zone == s.cfg.Zone; known && sameZone != a.sameZone {
				a.sameZone = sameZone
				a.replica.Keyspace.SetNear(p.ID, sameZone)
			}
			if stalled := p.Link.AfterStall(); stalled != a.stalled {
				a.stalled = stalled
				a.replica.Keyspace.SetStalled(p.ID, stalled)
			}
			if role := s.cfg.Topology.Role(name, p.Name()); role != a.role {
				a.role = role
				a.replica.Keyspace.SetRole(now, p.ID, role)
			}
			st.attached[name] = a
		}
	}
}

// Lookup implements peers.Handler.
func (s *Set) Lookup(id string) *keyspace.Keyspace {
	name, _, _ := strings.Cut(id, "#")
	if r := s.Get(name); r != nil && r.Keyspace.ID() == id {
		return r.Keyspace
	}
	return nil
}

// Interest implements peers.Handler.
func (s *Set) Interest() holdings.Interest {
	s.stateMu.Lock()
	defer s.stateMu.Unlock()
	return s.state.Interest()
}

// HandleInterest implements peers.Handler.
func (s *Set) HandleInterest(p *peers.Peer, i *holdings.Interest) {
	s.mu.Lock()
	s.cfg.Directory.NoteInterest(p, i)
	s.apply(s.cfg.Now(), holdings.PeerInterest{Peer: string(p.ID), Interest: i}, nil)
	s.mu.Unlock()
	s.changes.notify()
	s.cfg.Topology.Invalidate()
}

// FrameApplied implements peers.Handler.
func (s *Set) FrameApplied(ctx context.Context, id string) {
	if !holdings.IsSystem(id) {
		return
	}
	if r := s.Get(id); r.Status().Evidence == knowledge.None { // requests may be waiting for the first match
		s.refresh(r)
	}
	switch id {
	case holdings.Catalog:
		s.confirmUnshared(ctx)
	case holdings.Members:
		s.cfg.Directory.NoteFrame()
	}
}
