package mesh

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/trust"
)

// A swimHost is the Mesh as the membership protocol sees it. It implements swim.Host, whose
// methods must not become part of the API of Mesh.
type swimHost struct{ *Mesh }

func newSWIM(m *Mesh) *swim.Agent {
	t := &m.cfg.Timings
	cfg := swim.Config{
		Name: m.cfg.Name, Logger: m.cfg.Logger, ReapAfter: m.cfg.ReapAfter,
		ProbeInterval: t.ProbeInterval, ProbeTimeout: t.ProbeTimeout, GossipInterval: t.GossipInterval, PushPullInterval: t.PushPullInterval,
		SuspicionMult: t.SuspicionMult, SuspicionMaxMult: t.SuspicionMaxMult,
	}
	if m.cfg.Security != nil {
		cfg.PacketOverhead = trust.PacketOverhead
	}
	return swim.New(cfg, swimHost{m})
}

// startSWIM starts the membership protocol with the current address and incarnation.
func (m *Mesh) startSWIM(ctx context.Context) error {
	var rejoin []swim.Address
	for _, f := range m.savedMembers {
		if f.name != m.self.name {
			rejoin = append(rejoin, swim.Address{Name: f.name, Addr: f.addr})
		}
	}
	self := m.currentHello()
	addr, err := netip.ParseAddrPort(self.addr)
	if err == nil {
		err = m.swim.Start(ctx, addr, self.inc, rejoin)
	}
	if err != nil {
		return fmt.Errorf("mesh: %w", err)
	}
	return nil
}

// runSWIM restarts the membership protocol after each change of address, and stops it when
// ctx is done.
func (m *Mesh) runSWIM(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
		case <-m.restartSWIM:
		}
		final := ctx.Err() != nil
		if err := m.swim.Stop(final); err != nil {
			return fmt.Errorf("mesh: %w", err)
		}
		if final {
			return nil
		}
		m.mu.Lock()
		m.roster.orphanAll(time.Now())
		left := m.roster.left
		m.mu.Unlock()
		if left { // a restart would announce this node as alive
			<-ctx.Done()
			return nil
		}
		if err := m.startSWIM(ctx); err != nil {
			return err
		}
		m.poke()
	}
}

func (h swimHost) Local() liveness.Local { return h.local() }

func (h swimHost) Send(packet []byte, to swim.Address) error { return h.transport.send(packet, to) }

func (h swimHost) Dial(ctx context.Context, member swim.Address) (net.Conn, error) {
	to := anyRoute(member.Name)
	to.connectTimeout = h.transport.dialTimeoutTo(to) // memberlist limits the whole dial
	return h.transport.dial(ctx, member.Addr, to)
}

func (h swimHost) Vouches(member swim.Address) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.byName[member.Name]
	if l == nil || l.Err() != nil {
		return false
	}
	sameProcess := member.Addr == "" || member.Addr == l.Peer.Addr
	return sameProcess && h.local().Vouches(time.Since(l.Heard()), h.cfg.Timings.LinkPing)
}

func (h swimHost) IgnoresProbe(name string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.local().IgnoresProbe(h.roster.failedDials(name))
}

func (h swimHost) SendToAnyPeer(packet []byte, except string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var usable []*Link
	for name, l := range h.byName {
		if name != except && l.Peer.Level >= protocol.Relays && l.active() {
			usable = append(usable, l)
		}
	}
	if len(usable) > 0 {
		usable[rand.IntN(len(usable))].enqueue(framePacket, bytes.Clone(packet))
	}
}

func (h swimHost) Flood(update []byte, about string) {
	update = bytes.Clone(update)
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, l := range h.byName {
		spared := name != about && h.local().Spares(l.lags())
		if l.Peer.Level >= protocol.Relays && !spared {
			l.enqueue(framePacket, update)
		}
	}
}

func (h swimHost) Changed(n swim.Node, status liveness.Status) {
	h.mu.Lock()
	now := time.Now()
	if l := h.byName[n.Name]; l != nil && status == liveness.Failed {
		h.roster.checkLinkLiveness(now, n.Name, l.Heard())
	}
	member := memberOf(n.Name, n.Addr.String(), n.Tags, Status(status))
	if rec := h.roster.records[n.Name]; rec != nil && rec.member.reportsIsolation != member.reportsIsolation {
		h.swim.NoteIsolation()
	}
	h.roster.updateMember(now, member)
	h.mu.Unlock()
	h.poke()
}

func (h swimHost) Listed(alive []swim.Node) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.roster.noteList(time.Now(), alive)
}

func (h swimHost) Conflict(known, reported swim.Node) {
	claimOf := func(n swim.Node) claim {
		m := memberOf(n.Name, n.Addr.String(), n.Tags, StatusAlive)
		return claim{m.Addr, m.Inc}
	}
	select {
	case h.conflicts <- conflict{name: known.Name, known: claimOf(known), reported: claimOf(reported)}:
	default: // safe to drop: every push/pull reports the conflict again
	}
}

func (h swimHost) Pinged(name string, event swim.PingEvent) {
	if event == swim.TimedOut {
		wait.Notify(h.pingFailed)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.roster.pinged(time.Now(), name, event, h.transport.route(name).Route)
}

// PushPullsNeeded returns 0 if serf knows the member by now: a join can be queued twice if the
// first one is slow. After a partition it takes two exchanges. In the first, each node learns
// that the other side considers it dead, and issues a refutation. The second delivers the
// refutations. A new process has nothing to refute.
func (h swimHost) PushPullsNeeded(with swim.Address) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if rec := h.roster.records[with.Name]; rec != nil && rec.link != nil && !h.roster.needsJoin(rec) {
		return 0
	}
	if rec := h.roster.recordAt(with.Addr); rec != nil && rec.member.Status == StatusFailed && !rec.restarted() {
		return 2
	}
	return 1
}

var errForeign = errors.New("member of another cluster")

// Admit refuses the members of other clusters. Stock serf nodes have no cluster tag and are
// accepted. Admit rejects a whole list in two cases:
//   - Any member has a different cluster name.
//   - Some member has a different cluster ID, and no member belongs to this cluster.
//
// If the list mixes members of this cluster with members that have another cluster ID,
// the list is accepted. The foreign members are rejected later, when each is reported
// alive.
func (h swimHost) Admit(members []swim.Node) error {
	var foreign error
	own := false
	for _, m := range members {
		if m.Tags[tagInc] != "" && m.Tags[tagCluster] != h.cfg.Cluster {
			h.count.inc(&h.count.ForeignMembers)
			return fmt.Errorf("%w: node %s at %s has a different cluster name", errForeign, strconv.Quote(m.Name), m.Addr)
		}
		switch id := m.Tags[tagClusterID]; {
		case id != "" && !h.clusterSnapshot.Load().isOurs(id):
			foreign = fmt.Errorf("%w: node %s at %s has cluster ID %q, which is not this cluster's ID", errForeign, strconv.Quote(m.Name), m.Addr, id)
		case m.Tags[tagInc] != "":
			own = true
		}
	}
	if foreign != nil && !own {
		h.count.inc(&h.count.ForeignMembers)
		return foreign
	}
	return nil
}

// isOurs reports whether id is one of this cluster's IDs. A node that has no cluster ID
// yet accepts any ID, but only once the node has a peer or has stopped searching for
// its seeds.
func (b *clusterState) isOurs(id string) bool {
	if len(b.ids) == 0 {
		return b.hadPeers || !time.Now().Before(b.searchUntil)
	}
	return slices.ContainsFunc(b.ids, func(o ClusterID) bool { return o.String() == id })
}
