package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust"
)

const (
	controlTick   = 200 * time.Millisecond
	idleTick      = 2 * pulse.Beat // replaces controlTick after idleAfter without activity
	idleAfter     = 3 * time.Second
	maxDialing    = 256 // limit on concurrent dials
	conflictQueue = 16
	byeTimeout    = 2 * time.Second // how long a leaving node tries to say goodbye on a link before it closes the link
)

// A Mesh manages one node's cluster membership and its links to peers. It is safe for
// concurrent use.
type Mesh struct {
	cfg       Config
	self      hello // this node's handshake message at startup; use currentHello for current values
	me        Member
	count     counters
	transport *transport
	swim      *swim.Agent
	condition atomic.Pointer[liveness.Local] // as of the last tick; see the method local

	out              chan MemberEvent
	links            chan *Link
	wake             chan struct{} // capacity 1; wakes the method deliver when an event or link is pending
	activity         chan struct{} // capacity 1; wakes the control loop from its idle tick
	conflicts        chan conflict
	revoked          chan error // capacity 1; receives the error that Run returns if this node is revoked
	lastNameConflict atomic.Pointer[Namesake]
	host             host
	moved            chan struct{}  // capacity 1; signaled when this node has found a new address to advertise; see Moved
	restartSWIM      chan struct{}  // capacity 1; signaled when the advertised address changes
	savedMembers     []formerMember // members saved by earlier runs
	node             NodeID
	clusterSnapshot  atomic.Pointer[clusterState] // copy of roster.cluster that can be read without mu
	clusterChanged   chan struct{}                // capacity 1; signaled when clusterSnapshot changes
	pingFailed       chan struct{}                // capacity 1; signaled when a ping gets no ack over UDP
	memberAlive      chan struct{}                // capacity 1; signaled when a member is reported alive, possibly at a new address
	dialing          atomic.Int64                 // number of dials in progress

	mu         sync.Mutex // protects the fields below
	phase      phase
	ending     bool // the process is about to exit; set by Ending
	roster     *roster
	snapshot   *Snapshot // the last result of Snapshot
	byName     map[string]*Link
	newLinks   []*Link // not yet delivered by Links
	api        service
	server     service
	relay      service // accepts the connections of nodes that meet here because one cannot be dialed; see rendezvous.go
	gateway    service // accepts the connections of partially connected members; see gateway.go
	addressing addressing

	securedVersion uint64 // roster.version at the last updateSecurity
}

type phase uint8

const (
	phaseNew phase = iota
	phaseRunning
	phaseEnded
)

// New validates cfg and binds the mesh port. The caller must call either Run or Close.
func New(cfg Config) (*Mesh, error) {
	if err := cfg.prepare(); err != nil {
		return nil, err
	}
	cfg.Network = withBindZone(cfg.Network, cfg.Bind)
	m := &Mesh{
		cfg: cfg, byName: make(map[string]*Link),
		out: make(chan MemberEvent), links: make(chan *Link), wake: make(chan struct{}, 1), activity: make(chan struct{}, 1),
		conflicts: make(chan conflict, conflictQueue), revoked: make(chan error, 1),
		host: hostOf(cfg.Network), moved: make(chan struct{}, 1), restartSWIM: make(chan struct{}, 1),
		addressing:     addressing{changed: make(chan struct{})},
		clusterChanged: make(chan struct{}, 1), memberAlive: make(chan struct{}, 1),
		pingFailed: make(chan struct{}, 1),
	}
	m.api = service{name: "API", kind: kindAPI, limit: cfg.MaxAPIConns, conns: make(chan net.Conn, min(cfg.MaxAPIConns, 256)), count: &m.count.API}
	m.server = service{name: "consensus", kind: kindServer, limit: maxServerConns, conns: make(chan net.Conn, maxServerConns), count: &m.count.Server}
	m.relay = service{name: "relay", kind: kindRelay, limit: maxRendezvousConns, conns: make(chan net.Conn), count: &m.count.Relay}
	m.gateway = service{name: "gateway", kind: kindGateway, limit: maxGatewayConns, conns: make(chan net.Conn), count: &m.count.Relay}
	t, err := newTransport(cfg.Network, cfg.Bind, &m.count, cfg.Timings.DialTimeout)
	if err != nil {
		return nil, err
	}
	m.transport, m.swim = t, newSWIM(m)
	t.swim, t.router = m.swim, m
	if cfg.Security != nil {
		t.secure(&cfg)
	}
	if cfg.SnapshotPath != "" {
		if err := m.loadSavedMembers(); err != nil {
			t.Shutdown()
			return nil, err
		}
	}
	if t.ip, t.port, err = advertiseAddr(m.cfg, m.savedMembers, t.tcp.Addr(), m.host); err != nil {
		t.Shutdown()
		return nil, err
	}
	addr := net.JoinHostPort(t.ip.String(), strconv.Itoa(t.port))
	m.self = hello{cluster: cfg.Cluster, name: cfg.Name, inc: cfg.Inc, addr: addr, helloExt: helloExt{level: LatestLevel(), process: cfg.Inc}}
	m.me = Member{Name: cfg.Name, Addr: addr, APIAddr: cfg.APIAddr, Status: StatusAlive, Zone: cfg.Zone, Roles: cfg.Roles, Inc: cfg.Inc, Level: LatestLevel(), Secured: cfg.Security != nil}
	seeds := m.cfg.Join
	if cfg.Discover != nil {
		seeds = append([]string{DiscoveredSeed}, seeds...)
	}
	m.roster = newRoster(m.self, seeds, cfg.Timings, rand.New(rand.NewPCG(cfg.Inc, uint64(t.port))))
	m.roster.wallClock = cfg.Now
	m.roster.limit, m.roster.reapAfter = cfg.MaxLinks, cfg.ReapAfter
	if cfg.Security != nil {
		m.roster.notBefore = slices.MaxFunc([]time.Time{cfg.Security.Now(), cfg.Security.Issued()}, time.Time.Compare)
	}
	m.roster.addFormer(m.savedMembers)
	m.loadIdentity(time.Now())
	m.roster.self.node = m.node
	tags := m.tags()
	tags[tagClusterID] = ClusterID{}.String() // placeholder, so that the size check includes the cluster ID
	if size := swim.TagsSize(tags); size > swim.MaxTagsSize {
		t.Shutdown()
		return nil, fmt.Errorf("%w: zone, roles, API address and cluster name total %d bytes; the limit is %d, so shorten one of them", ErrConfig, size, swim.MaxTagsSize)
	}
	m.updateTags()
	return m, nil
}

// Addr returns the advertised host:port. It can change; see [Mesh.Moved].
func (m *Mesh) Addr() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.me.Addr
}

// Close releases the sockets of a Mesh that was never run. Once Run has been called,
// Close does nothing.
func (m *Mesh) Close() error {
	m.mu.Lock()
	first := m.phase == phaseNew
	if first {
		m.phase = phaseEnded
	}
	m.mu.Unlock()
	if first {
		return m.transport.Shutdown()
	}
	return nil
}

// Run participates in the cluster until ctx is done. It then shuts down without leaving
// the cluster, so peers report this node as failed unless Leave was called. Run can be
// called only once.
//
// Run returns nil if it stopped because ctx was done. It returns an error that matches
// trust.ErrRevoked if a peer proved that this node is revoked. It closes the Events,
// Links, APIConns and ServerConns channels before it returns.
func (m *Mesh) Run(ctx context.Context) error {
	m.mu.Lock()
	if m.phase != phaseNew {
		m.mu.Unlock()
		return ErrNotRunning
	}
	m.phase = phaseRunning
	m.mu.Unlock()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var work sync.WaitGroup // goroutines that keep running when serf is restarted
	m.transport.onRevoked = m.refuseRevoked
	m.transport.onLink = func(c net.Conn, identified func()) { m.handleInbound(ctx, c, identified) }
	m.transport.onForwardEnrollment = func(c net.Conn, identified func()) { m.forwardEnrollment(ctx, c, identified) }
	m.transport.start()
	err := m.startSWIM(ctx)
	if err == nil {
		work.Go(func() { m.deliver(ctx) })
		work.Go(func() { m.persistLoop(ctx) })
		work.Go(func() { m.control(ctx, cancel, &work) })
		work.Go(func() { m.verifyAddress(ctx) })
		work.Go(func() { m.watchAddress(ctx) })
		work.Go(func() { m.clearRefusal(ctx) })
		work.Go(func() { m.serveDetours(ctx, &work) })
		err = m.runSWIM(ctx)
	}
	cancel(err)
	m.transport.Shutdown()
	work.Wait()
	if cause := context.Cause(ctx); errors.Is(cause, ErrNameTaken) || errors.Is(cause, trust.ErrRevoked) {
		err = cause
		m.recordRefusal(cause)
	}
	m.mu.Lock()
	m.phase = phaseEnded
	m.mu.Unlock()
	close(m.out)
	close(m.links)
	close(m.api.conns)
	close(m.server.conns)
	return err
}

// poke wakes the event delivery and control loops after a change to the roster.
func (m *Mesh) poke() {
	wait.Notify(m.wake)
	wait.Notify(m.activity)
}

// deliver sends pending member events and new links to their channels. The two are
// independent, so a slow reader of one does not block the other.
func (m *Mesh) deliver(ctx context.Context) {
	var (
		event     MemberEvent
		link      *Link
		eventOut  chan<- MemberEvent
		linkOut   chan<- *Link
		haveEvent bool
	)
	for {
		m.mu.Lock()
		isNew := false
		if !haveEvent {
			event, isNew = m.roster.takeEvent()
			haveEvent = isNew
		}
		for link == nil && len(m.newLinks) > 0 {
			link, m.newLinks = m.newLinks[0], m.newLinks[1:]
			if link.Err() != nil {
				link = nil // already closed or replaced; skip it
			}
		}
		m.mu.Unlock()
		if o := &event.Member; isNew { // outside m.mu, which the handling of packets needs
			level := slog.LevelInfo
			if local := m.local(); o.Status == StatusAlive && local.Large && local.WarmingUp { // the node is still learning the members
				level = slog.LevelDebug
			}
			m.cfg.Logger.Log(ctx, level, "member", "peer", o.Name, "status", o.Status.String(),
				"addr", o.Addr, "peer_inc", fmt.Sprintf("%016x", o.Inc), "reason", string(o.reason))
			if o.Status == StatusAlive {
				wait.Notify(m.memberAlive)
			}
		}
		eventOut, linkOut = nil, nil
		if haveEvent {
			eventOut = m.out
		}
		var gone <-chan struct{}
		if link != nil {
			linkOut, gone = m.links, link.Done()
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case eventOut <- event:
			haveEvent = false
		case linkOut <- link:
			link = nil
		case <-gone:
			link = nil
		}
	}
}

// Events delivers the latest state of each other member that changed. It may skip
// intermediate states, but never the latest one. An event's content is captured when it
// reaches the head of the queue.
func (m *Mesh) Events() <-chan MemberEvent { return m.out }

// Links delivers each established link. The receiver owns the link and must call
// ReadFrame until ReadFrame returns an error. A new link to a peer replaces the
// previous link. By the time the new link is delivered, the previous link's Done
// channel is closed and its Err is non-nil.
func (m *Mesh) Links() <-chan *Link { return m.links }

// Level returns the highest protocol level that every member supports, ignoring members
// that have left. Failed members count, because they may come back.
//
// The arguments name members that the caller knows to exist. While any of them is still
// unknown here, as on a node that has just started, Level returns 0.
func (m *Mesh) Level(members ...string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.roster.level(members...)
}

// local returns this node's own condition as of the last tick. It takes no lock.
func (m *Mesh) local() liveness.Local {
	if l := m.condition.Load(); l != nil {
		return *l
	}
	return liveness.Local{}
}

// ShedsLoad reports whether this node is a member of a large cluster and is short of CPU
// time. Callers should then postpone or batch their background work. ShedsLoad takes no lock.
func (m *Mesh) ShedsLoad() bool { return m.local().ShedsLoad() }

// Stats returns a snapshot of the counters.
func (m *Mesh) Stats() Stats {
	s, c := m.count.stats(), &m.swim.Count
	s.Joins, s.JoinsDropped, s.Merges = c.Joins.Load(), c.JoinsDropped.Load(), c.Merges.Load()
	s.PingsVouched, s.PingsVoid = c.PingsVouched.Load(), c.PingsVoid.Load()
	s.Relayed, s.RelayedBytes = m.transport.copier.Counts()
	s.Suspicions, s.Refutations = c.Suspicions.Load(), c.Refutations.Load()
	s.PacketsDropped, s.MessagesDropped, s.WarningsDropped = c.PacketsDropped.Load(), c.MessagesDropped.Load(), c.WarningsDropped.Load()
	for _, mem := range m.Snapshot().Members {
		if mem.Status == StatusAlive {
			s.Alive++
		}
	}
	m.mu.Lock()
	s.Links, s.Late = len(m.byName), m.local().Starved
	s.API.Open, s.Server.Open, s.Relay.Open = m.api.open, m.server.open, m.relay.open+m.gateway.open
	m.mu.Unlock()
	return s
}

// sendBye notifies every linked peer that this node is leaving. serf sends its own
// leave message, but that message travels over UDP and serf's queue may drop it. Peers
// would then report this node as failed.
func (m *Mesh) sendBye() {
	m.mu.Lock()
	links := slices.Collect(maps.Values(m.byName))
	m.mu.Unlock()
	var wg sync.WaitGroup
	for _, l := range links {
		wg.Go(func() { // in parallel, so that a stalled peer does not delay the others
			giveUp := time.AfterFunc(byeTimeout, func() { l.Close() })
			defer giveUp.Stop()
			if err := l.writeAny(frameBye, nil); err != nil {
				m.cfg.Logger.Debug("cannot tell a peer that this node is leaving the cluster", "peer", l.Peer.Name, "err", err)
			}
		})
	}
	wg.Wait()
}

// Ending marks this process as about to exit. If a new process with the same node name
// starts before this process has exited, the new process then waits instead of failing
// with ErrNameTaken.
func (m *Mesh) Ending() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ending = true
}

// StopNewLinks stops the mesh from opening or accepting new links. Existing links stay open
// until Run returns. If Ending has been called, [Link.Finish] then notifies the peer that this
// process has stopped.
func (m *Mesh) StopNewLinks() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ending && m.me.Status != StatusLeft {
		m.prepareStopNotices()
	}
	m.roster.left = true
}

// Leave announces that this node is leaving the cluster permanently. Existing links
// stay open until Run returns, but no new ones are opened. If ctx is done first, the
// leave continues in the background for at most a few seconds.
func (m *Mesh) Leave(ctx context.Context) error {
	done, err := m.swim.Leave(m.markLeft, m.sendBye)
	if err != nil {
		return ErrNotRunning
	}
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("mesh: leave: %w", err)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// markLeft records that this node is leaving, and returns the address of the linked peer that has sent
// data last. A dial of a silent peer could use up the time for the announcement.
func (m *Mesh) markLeft() (peer string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.left, m.me.Status = true, StatusLeft
	var latest time.Time
	for _, l := range m.byName {
		if at := l.Heard(); !at.Before(latest) {
			peer, latest = l.Peer.Addr, at
		}
	}
	return peer
}
