package mesh

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust"
)

const (
	controlTick   = 200 * time.Millisecond
	idleTick      = 2 * pulse.Beat // replaces controlTick after idleAfter without activity
	idleAfter     = 3 * time.Second
	maxDialing    = 256 // limit on concurrent dials
	joinQueue     = 64
	conflictQueue = 16
	byeTimeout    = 2 * time.Second // how long a leaving node tries to say goodbye on a link before it closes the link

	broadcastTimeout = 1500 * time.Millisecond
)

// A Mesh manages one node's cluster membership and its links to peers. It is safe for
// concurrent use.
type Mesh struct {
	cfg       Config
	self      hello // this node's handshake message at startup; use currentHello for current values
	me        Member
	count     counters
	transport *transport
	liblog    *libraryLog
	pings     pingTracker
	flooded   *dedupFilter // the updates that floodUpdates has sent recently
	large     atomic.Bool  // the cluster is too large for a full mesh

	out              chan MemberEvent
	links            chan *Link
	wake             chan struct{} // capacity 1; wakes the method deliver when an event or link is pending
	activity         chan struct{} // capacity 1; wakes the control loop from its idle tick
	joins            chan string
	conflicts        chan conflict
	revoked          chan error // capacity 1; receives the error that Run returns if this node is revoked
	lastNameConflict atomic.Pointer[Namesake]
	host             host
	moved            chan struct{}  // capacity 1; signaled when this node has found a new address to advertise; see Moved
	restartSerf      chan struct{}  // capacity 1; signaled when the advertised address changes
	savedMembers     []formerMember // members saved by earlier runs
	node             NodeID
	clusterSnapshot  atomic.Pointer[clusterState] // copy of roster.cluster that can be read without mu
	clusterChanged   chan struct{}                // capacity 1; signaled when clusterSnapshot changes
	pingFailed       chan struct{}                // capacity 1; signaled when a ping gets no ack over UDP
	memberAlive      chan struct{}                // capacity 1; signaled when a member is reported alive, possibly at a new address
	dialing          atomic.Int64                 // number of dials in progress
	serfCalls        sync.WaitGroup               // background calls into serf, which stopSerf waits for
	meta             atomic.Pointer[[]byte]       // encoded tags that override serf's; nil until the first updateTags
	updateNodeSem    chan struct{}                // serializes calls to memberlist's UpdateNode, which reads this node's address without a lock

	mu         sync.Mutex // protects the fields below
	phase      phase
	ending     bool // the process is about to exit; set by Ending
	roster     *roster
	snapshot   *Snapshot // the last result of Snapshot
	byName     map[string]*Link
	newLinks   []*Link // not yet delivered by Links
	api        service
	server     service
	serf       *serf.Serf
	dialBacks  dialBacks
	relay      service // accepts the connections of nodes that meet here because one cannot be dialed; see rendezvous.go
	gateway    service // accepts the connections of partially connected members; see gateway.go
	nat        natState
	rendezvous rendezvous
	addressing addressing
	stalls     stalls

	lastIndirectPing uint32 // sequence number of the last probe that indirectPingOverLink handled
	securedVersion   uint64 // roster.version at the last updateSecurity

	joinMu  iomutex.Mutex // serializes joins through serf; see serfJoin
	leaveMu iomutex.Mutex // held while a leave is in progress, so that serf is not shut down during the leave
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
		joins: make(chan string, joinQueue), conflicts: make(chan conflict, conflictQueue), revoked: make(chan error, 1),
		host: hostOf(cfg.Network), moved: make(chan struct{}, 1), restartSerf: make(chan struct{}, 1),
		addressing: addressing{changed: make(chan struct{})}, stalls: make(stalls),
		clusterChanged: make(chan struct{}, 1), memberAlive: make(chan struct{}, 1), updateNodeSem: make(chan struct{}, 1),
		rendezvous: newRendezvous(), pingFailed: make(chan struct{}, 1), flooded: newDedupFilter(),
		dialBacks: dialBacks{reached: make(map[string]bool), unreachable: make(map[string]uint64)},
	}
	m.api = service{name: "API", kind: kindAPI, limit: cfg.MaxAPIConns, conns: make(chan net.Conn, min(cfg.MaxAPIConns, 256)), count: &m.count.API}
	m.server = service{name: "consensus", kind: kindServer, limit: maxServerConns, conns: make(chan net.Conn, maxServerConns), count: &m.count.Server}
	m.relay = service{name: "relay", kind: kindRelay, limit: maxRendezvousConns, conns: make(chan net.Conn), count: &m.count.Relay}
	m.gateway = service{name: "gateway", kind: kindGateway, limit: maxGatewayConns, conns: make(chan net.Conn), count: &m.count.Relay}
	m.liblog = &libraryLog{log: cfg.Logger, pings: &m.pings, count: &m.count, logCounters: []logCounter{
		{queueFull, &m.count.MessagesDropped}, {suspicion, &m.count.Suspicions}, {refutation, &m.count.Refutations},
	}}
	t, err := newTransport(cfg.Network, cfg.Bind, &m.count, cfg.Timings.DialTimeout)
	if err != nil {
		return nil, err
	}
	m.transport = t
	t.reverseDial, t.onReverseDial, t.dialThrough, t.onBlocked = m.reverseDial, m.rendezvous.enqueue, m.dialThrough, m.noteBlocked
	t.deaths.refutationPeriod = time.Duration(cfg.Timings.SuspicionMult) * cfg.Timings.ProbeInterval // the shortest suspicion timeout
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
	m.roster = newRoster(m.self, m.cfg.Join, cfg.Timings, rand.New(rand.NewPCG(cfg.Inc, uint64(t.port))))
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
	b, err := encodeTags(tags)
	if err == nil && len(b) > memberlist.MetaMaxSize {
		err = fmt.Errorf("%w: zone, roles, API address and cluster name total %d bytes; the limit is %d, so shorten one of them", ErrConfig, len(b), memberlist.MetaMaxSize)
	}
	if err != nil {
		t.Shutdown()
		return nil, err
	}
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
	m.transport.onRevoked, m.transport.isLost = m.refuseRevoked, m.isLost
	m.transport.onLink = func(c net.Conn, identified func()) { m.handleInbound(ctx, c, identified) }
	m.transport.canProxyAck, m.transport.onIndirectPing, m.transport.onUpdates = m.canProxyAck, m.indirectPingOverLink, m.floodUpdates
	m.transport.onForwardEnrollment = func(c net.Conn, identified func()) { m.forwardEnrollment(ctx, c, identified) }
	m.transport.start()
	s, err := m.startSerf(ctx)
	if err == nil {
		work.Go(func() { m.deliver(ctx) })
		work.Go(func() { m.persistLoop(ctx) })
		work.Go(func() { m.control(ctx, cancel, &work) })
		work.Go(func() { m.verifyAddress(ctx) })
		work.Go(func() { m.watchAddress(ctx) })
		work.Go(func() { m.serveRendezvous(ctx, &work) })
		err = m.runSerf(ctx, s)
	}
	cancel(err)
	m.transport.Shutdown()
	work.Wait()
	if cause := context.Cause(ctx); errors.Is(cause, ErrNameTaken) || errors.Is(cause, trust.ErrRevoked) {
		err = cause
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

func (m *Mesh) serfConfig() *serf.Config {
	t, lib := m.cfg.Timings, m.liblog.logger()

	ml := memberlist.DefaultLANConfig()
	ml.BindPort, ml.AdvertisePort = m.transport.port, m.transport.port
	ml.Logger, ml.LogOutput = lib, nil
	ml.EnableCompression = false // compressing 8 MiB of member lists took 1 s of CPU time and 735 MiB of memory
	ml.UDPBufferSize = 1400
	if m.cfg.Security != nil {
		ml.UDPBufferSize -= trust.PacketOverhead
	}
	ml.TCPTimeout = 5 * time.Second
	ml.ProbeInterval, ml.ProbeTimeout = t.ProbeInterval, t.ProbeTimeout
	ml.SuspicionMult, ml.SuspicionMaxTimeoutMult = t.SuspicionMult, t.SuspicionMaxMult
	ml.AwarenessMaxMultiplier = 4 // an overloaded node lengthens its probe interval to at most 2.4 s
	ml.GossipInterval, ml.PushPullInterval = t.GossipInterval, t.PushPullInterval
	ml.DisableTcpPingsForNode = m.skipTCPPing
	// Gossip to many nodes at a time, so that the gossip interval can be long. That
	// saves timer wakeups, which are the only CPU cost of an idle node.
	ml.GossipNodes = 6
	// Let a new address take over a failed member's name immediately. memberlist never
	// allows that for a live member.
	ml.DeadNodeReclaimTime = time.Millisecond

	c := serf.DefaultConfig()
	c.MemberlistConfig = ml
	c.NodeName = m.cfg.Name
	m.mu.Lock() // InitClusterID may be setting the cluster ID concurrently
	c.Tags = m.tags()
	m.mu.Unlock()
	c.Logger, c.LogOutput = lib, nil
	c.ReapInterval = min(max(m.cfg.ReapAfter/4, 100*time.Millisecond), 15*time.Second)
	c.ReconnectTimeout, c.TombstoneTimeout = m.cfg.ReapAfter, m.cfg.ReapAfter
	c.MinQueueDepth = c.MaxQueueDepth // lets the queue of joins and leaves grow to twice the cluster's size
	// Links measure the RTTs. Serf's network coordinates would add to every ack, and to the memory for each member.
	c.DisableCoordinates = true
	c.BroadcastTimeout = broadcastTimeout
	c.LeavePropagateDelay = 500 * time.Millisecond
	c.EnableNameConflictResolution = false // this package resolves name conflicts itself; see conflictDelegate
	c.Merge = &clusterGuard{cluster: m.cfg.Cluster, state: &m.clusterSnapshot, count: &m.count}
	return c
}

// consumeSerfEvents handles serf's events until the channel ended is closed. serf sends
// events while holding its locks. The handler therefore must not call serf, and the
// event channel must be drained until serf's goroutines have stopped sending.
func (m *Mesh) consumeSerfEvents(events <-chan serf.Event, ended <-chan struct{}) {
	for {
		select {
		case e := <-events:
			m.handleSerfEvent(e)
		case <-ended:
			for {
				select {
				case <-events:
				case <-time.After(20 * time.Millisecond):
					return
				}
			}
		}
	}
}

func (m *Mesh) handleSerfEvent(e serf.Event) {
	me, ok := e.(serf.MemberEvent)
	if !ok {
		return
	}
	status := StatusAlive
	switch me.Type {
	case serf.EventMemberLeave:
		status = StatusLeft
	case serf.EventMemberFailed:
		status = StatusFailed
	case serf.EventMemberReap:
		status = StatusReaped
	}
	m.mu.Lock()
	for _, sm := range me.Members {
		addr := net.JoinHostPort(sm.Addr.String(), strconv.Itoa(int(sm.Port)))
		now := time.Now()
		if l := m.byName[sm.Name]; l != nil && status == StatusFailed {
			m.roster.checkLinkLiveness(now, sm.Name, l.Heard())
		}
		m.roster.updateMember(now, memberOf(sm.Name, addr, sm.Tags, status))
	}
	m.mu.Unlock()
	m.poke()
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
		if !haveEvent {
			if event, haveEvent = m.roster.takeEvent(); haveEvent {
				m.cfg.Logger.Info("member", "peer", event.Member.Name, "status", event.Member.Status.String(),
					"addr", event.Member.Addr, "peer_inc", fmt.Sprintf("%016x", event.Member.Inc))
				if event.Member.Status == StatusAlive {
					wait.Notify(m.memberAlive)
				}
			}
		}
		for link == nil && len(m.newLinks) > 0 {
			link, m.newLinks = m.newLinks[0], m.newLinks[1:]
			if link.Err() != nil {
				link = nil // already closed or replaced; skip it
			}
		}
		m.mu.Unlock()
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

// Stats returns a snapshot of the counters.
func (m *Mesh) Stats() Stats {
	s := m.count.stats()
	for _, mem := range m.Snapshot().Members {
		if mem.Status == StatusAlive {
			s.Alive++
		}
	}
	m.mu.Lock()
	s.Links, s.Late = len(m.byName), m.transport.overloaded.Load()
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
// until Run returns.
func (m *Mesh) StopNewLinks() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.roster.left = true
}

// Leave announces that this node is leaving the cluster permanently. Existing links
// stay open until Run returns, but no new ones are opened. If ctx is done first, the
// leave continues in the background for at most a few seconds.
func (m *Mesh) Leave(ctx context.Context) error {
	m.leaveMu.Lock()
	m.mu.Lock()
	s := m.serf
	var peer string // address of any linked peer
	if s != nil {
		m.roster.left = true
		m.me.Status = StatusLeft
		for _, l := range m.byName {
			peer = l.Peer.Addr
			break
		}
	}
	m.mu.Unlock()
	if s == nil || s.State() == serf.SerfShutdown {
		m.leaveMu.Unlock()
		return ErrNotRunning
	}
	done := make(chan error, 1)
	go func() {
		defer m.leaveMu.Unlock()
		// Sync serf's Lamport clock with a peer before leaving. The clock restarts at 1
		// in each process, so without the sync, peers could consider this leave older
		// than the join of this node's previous process, and ignore it.
		if peer != "" {
			if err := m.serfJoin(s, peer); err != nil {
				m.cfg.Logger.Debug("failed to sync with a peer before leaving; other members may ignore the leave", "addr", peer, "err", err)
			}
		}
		failpoint.Hit("mesh.leave.before-notice")
		err := s.Leave()
		if err == nil {
			m.sendBye()
		}
		done <- err
	}()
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
