package swim

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/iomutex"
)

const (
	broadcastTimeout = 1500 * time.Millisecond
	maxPacketSize    = 1400
)

// serfAPI and memberlistAPI are the methods of the libraries that an instance calls. With the
// concrete types, every package that imports a Mesh would compile memberlist's B-tree (golang/go#56718).
type (
	serfAPI interface {
		Join(addrs []string, ignoreOld bool) (int, error)
		Leave() error
		RemoveFailedNode(name string) error
		Shutdown() error
	}
	memberlistAPI interface {
		Join(addrs []string) (int, error)
		LocalNode() *memberlist.Node
		UpdateNode(timeout time.Duration) error
	}
)

// An instance is a running serf and the goroutines that use it. memberlist cannot change its
// address, so each address needs a new instance.
type instance struct {
	serfAPI
	memberlist  memberlistAPI
	stopJoining context.CancelFunc
	calls       sync.WaitGroup // goroutines that call serf
	ended       chan struct{}  // closed when serf sends no more events
	consuming   sync.WaitGroup

	joinMu   iomutex.Mutex // see join
	updateMu iomutex.Mutex // serializes UpdateNode, which reads this node's address without a lock
}

// Start starts the protocol for the process inc, which advertises addr. The Agent tries to
// join the given members in random order, until one join succeeds.
func (a *Agent) Start(ctx context.Context, addr netip.AddrPort, inc uint64, rejoin []Address) error {
	// Each instance has its own channel: memberlist's timers may fire after its shutdown.
	events := make(chan serf.Event, 256)
	meta := a.meta.Load()
	config := serfConfig(a, addr)
	config.EventCh, config.Tags = events, decodeTags(*meta)
	config.MemberlistConfig.Transport = newTransport(a, addr, func() {
		c := config.MemberlistConfig
		c.Delegate.MergeRemoteState(clockFloor(inc), false)
		d := delegate{c.Delegate, a}
		c.Delegate, c.Ping, c.Conflict, c.Merge = d, d, d, d
		c.Alive = newAliveCache(c.Alive, &a.admissionEpoch)
	})
	s := &instance{ended: make(chan struct{})}
	s.consuming.Go(func() { a.consumeEvents(events, s.ended) })
	created, err := serf.Create(config)
	if err != nil {
		close(s.ended)
		s.consuming.Wait()
		return fmt.Errorf("start the membership protocol: %w", err)
	}
	s.serfAPI, s.memberlist = created, created.Memberlist()
	if !protectQueue(created.Memberlist()) {
		a.cfg.Logger.Warn("this version of memberlist may lose membership updates, so a healthy member may briefly count as failed; select the tested version in go.mod")
	}
	a.advanceIncarnation(s.memberlist.LocalNode(), inc)
	ctx, s.stopJoining = context.WithCancel(ctx)
	s.calls.Go(func() { a.joinLoop(ctx, s) })
	s.calls.Go(func() { s.rejoin(ctx, rejoin) })
	a.mu.Lock()
	a.running = s
	a.mu.Unlock()
	if a.meta.Load() != meta { // SetTags was called meanwhile
		a.background((*instance).broadcastTags)
	}
	return nil
}

// Stop stops the protocol without leaving the cluster, and waits for its goroutines. A leave
// in progress finishes first. If final is true, the libraries' warnings are no longer logged.
func (a *Agent) Stop(final bool) error {
	a.log.quiet.Store(final)
	s := a.instance()
	s.stopJoining()
	a.leaveMu.Lock()
	a.mu.Lock()
	a.running = nil
	a.mu.Unlock()
	err := s.Shutdown()
	a.leaveMu.Unlock()
	s.calls.Wait()
	close(s.ended)
	s.consuming.Wait()
	if err != nil {
		return fmt.Errorf("stop the membership protocol: %w", err)
	}
	return nil
}

// Leave starts to announce that this node is leaving the cluster, or returns ErrNotRunning.
// It first calls prepare, which returns the address of any peer, or "". If the announcement
// succeeds, it calls announced. Stop waits for both. The channel receives the result.
func (a *Agent) Leave(prepare func() (peer string), announced func()) (<-chan error, error) {
	a.leaveMu.Lock()
	s := a.instance()
	if s == nil {
		a.leaveMu.Unlock()
		return nil, ErrNotRunning
	}
	peer, done := prepare(), make(chan error, 1)
	go func() {
		defer a.leaveMu.Unlock()
		// Sync serf's Lamport clock with a peer before leaving. The clock restarts in each
		// process, so without the sync, peers could consider this leave older than the join
		// of this node's previous process, and ignore it.
		if peer != "" {
			if err := s.join(peer); err != nil {
				a.cfg.Logger.Debug("failed to sync with a peer before leaving; other members may ignore the leave", "addr", peer, "err", err)
			}
		}
		failpoint.Hit("mesh.leave.before-notice")
		err := s.Leave()
		if err == nil {
			announced()
		}
		done <- err
	}()
	return done, nil
}

// broadcastTags gossips the tags that SetTags has stored.
func (s *instance) broadcastTags() {
	s.updateMu.Lock()
	defer s.updateMu.Unlock()
	_ = s.memberlist.UpdateNode(time.Nanosecond) // only queue the broadcast; the timeout error is expected
}

func serfConfig(a *Agent, addr netip.AddrPort) *serf.Config {
	cfg, lib := &a.cfg, a.log.logger()

	ml := memberlist.DefaultLANConfig()
	ml.BindPort, ml.AdvertisePort = int(addr.Port()), int(addr.Port())
	ml.Logger, ml.LogOutput = lib, nil
	ml.EnableCompression = false // compressing 8 MiB of member lists took 1 s of CPU time and 735 MiB of memory
	ml.UDPBufferSize = maxPacketSize - cfg.PacketOverhead
	ml.TCPTimeout = 5 * time.Second
	ml.ProbeInterval, ml.ProbeTimeout = cfg.ProbeInterval, cfg.ProbeTimeout
	ml.SuspicionMult, ml.SuspicionMaxTimeoutMult = cfg.SuspicionMult, cfg.SuspicionMaxMult
	ml.AwarenessMaxMultiplier = 4 // an overloaded node lengthens its probe interval to at most 2.4 s
	ml.GossipInterval, ml.PushPullInterval = cfg.GossipInterval, cfg.PushPullInterval
	ml.DisableTcpPingsForNode = a.pingTimedOut
	// Gossip to many nodes at a time, so that the gossip interval can be long. That
	// saves timer wakeups, which are the only CPU cost of an idle node.
	ml.GossipNodes = 6
	// Let a new address take over a failed member's name immediately. memberlist never
	// allows that for a live member.
	ml.DeadNodeReclaimTime = time.Millisecond

	c := serf.DefaultConfig()
	c.MemberlistConfig = ml
	c.NodeName = cfg.Name
	c.Logger, c.LogOutput = lib, nil
	c.ReapInterval = min(max(cfg.ReapAfter/4, 100*time.Millisecond), 15*time.Second)
	c.ReconnectTimeout, c.TombstoneTimeout = cfg.ReapAfter, cfg.ReapAfter
	c.MinQueueDepth = c.MaxQueueDepth // lets the queue of joins and leaves grow to twice the cluster's size
	// Links measure the RTTs. Serf's network coordinates would add to every ack, and to the memory for each member.
	c.DisableCoordinates = true
	c.BroadcastTimeout = broadcastTimeout
	c.LeavePropagateDelay = 500 * time.Millisecond
	c.EnableNameConflictResolution = false // see delegate.NotifyConflict
	c.Merge = aliveGuard{a.host}
	return c
}

// consumeEvents handles serf's events until the channel ended is closed. serf sends
// events while holding its locks. The handler therefore must not call serf, and the
// event channel must be drained until serf's goroutines have stopped sending.
func (a *Agent) consumeEvents(events <-chan serf.Event, ended <-chan struct{}) {
	for {
		select {
		case e := <-events:
			if e, ok := e.(serf.MemberEvent); ok {
				a.handleEvent(e)
			}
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

func (a *Agent) handleEvent(e serf.MemberEvent) {
	status := liveness.Alive
	switch e.Type {
	case serf.EventMemberLeave:
		status = liveness.Left
	case serf.EventMemberFailed:
		status = liveness.Failed
	case serf.EventMemberReap:
		status = liveness.Reaped
	}
	for _, m := range e.Members {
		a.trackUpdates(m.Name, status != liveness.Reaped)
		a.host.Changed(Node{m.Name, addrPort(m.Addr, m.Port), m.Tags}, status)
	}
}
