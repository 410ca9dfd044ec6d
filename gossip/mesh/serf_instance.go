package mesh

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"
)

// A serfInstance is a running serf and the goroutines that use it. A Mesh starts a
// new one whenever its address changes.
type serfInstance struct {
	*serf.Serf
	stopJoining context.CancelFunc
	joining     sync.WaitGroup
	ended       chan struct{} // closed when serf sends no more events
	consuming   sync.WaitGroup
}

// startSerf starts serf with the current address and incarnation.
func (m *Mesh) startSerf(ctx context.Context) (*serfInstance, error) {
	self := m.currentHello()
	addr, err := netip.ParseAddrPort(self.addr)
	if err != nil {
		return nil, fmt.Errorf("mesh: start the membership protocol: %w", err)
	}
	// Each instance has its own channel: memberlist's timers may fire after its shutdown.
	events := make(chan serf.Event, 256)
	config := m.serfConfig()
	config.EventCh = events
	config.MemberlistConfig.Transport = &serfTransport{transport: m.transport, ip: addr.Addr().AsSlice(), final: ctx.Done(), prepare: func() {
		c := config.MemberlistConfig
		c.Delegate.MergeRemoteState(clockFloor(self.inc), false)
		c.Delegate = &metaDelegate{mergeCounter{c.Delegate, &m.count}, &m.meta}
		c.Ping = pingDelegate{&m.pings}
		c.Conflict = &conflictDelegate{out: m.conflicts}
		c.Merge = listGuard{config.Merge}
		c.Alive = newAliveCache(c.Alive, &m.clusterSnapshot)
	}}
	s := &serfInstance{ended: make(chan struct{})}
	s.consuming.Go(func() { m.consumeSerfEvents(events, s.ended) })
	if s.Serf, err = serf.Create(config); err != nil {
		close(s.ended)
		s.consuming.Wait()
		return nil, fmt.Errorf("mesh: start the membership protocol: %w", err)
	}
	m.advanceSWIMIncarnation(s.Serf, self.inc)
	m.mu.Lock()
	m.serf = s.Serf
	m.broadcastTags() // SetInc may have been called meanwhile
	m.mu.Unlock()
	ctx, s.stopJoining = context.WithCancel(ctx)
	s.joining.Go(func() { m.joinLoop(ctx, s.Serf) })
	s.joining.Go(func() { m.rejoin(ctx, s.Serf) })
	return s, nil
}

// stopSerf shuts s down without leaving the cluster, and waits for its goroutines.
func (m *Mesh) stopSerf(s *serfInstance) error {
	s.stopJoining()
	m.leaveMu.Lock() // a leave in progress finishes first
	m.mu.Lock()
	m.serf = nil
	m.mu.Unlock()
	err := s.Shutdown()
	m.leaveMu.Unlock()
	m.serfCalls.Wait()
	s.joining.Wait()
	close(s.ended)
	s.consuming.Wait()
	if err != nil {
		return fmt.Errorf("mesh: stop the membership protocol: %w", err)
	}
	return nil
}

// runSerf replaces the running serf instance s after each change of address, and stops
// the current instance when ctx is done.
func (m *Mesh) runSerf(ctx context.Context, s *serfInstance) (err error) {
	for {
		select {
		case <-ctx.Done():
			m.liblog.quiet.Store(true)
			return m.stopSerf(s)
		case <-m.restartSerf:
		}
		if err := m.stopSerf(s); err != nil {
			return err
		}
		m.mu.Lock()
		m.roster.orphanAll(time.Now())
		left := m.roster.left
		m.mu.Unlock()
		if left { // do not restart serf after a leave: a new instance would announce this node as alive
			<-ctx.Done()
			return nil
		}
		if s, err = m.startSerf(ctx); err != nil {
			return err
		}
		m.poke()
	}
}

// A serfTransport is the transport as one serf instance sees it.
type serfTransport struct {
	*transport
	ip    net.IP          // advertised IP address
	final <-chan struct{} // closed when the Mesh shuts down

	// prepare is called when memberlist first asks for its address. By then serf has
	// set its delegates in memberlist's configuration, and no goroutine uses them yet,
	// so prepare can wrap them.
	prepare func()
}

// FinalAdvertiseAddr implements memberlist.Transport.
func (t *serfTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	if t.prepare != nil {
		t.prepare()
		t.prepare = nil
	}
	return t.ip, t.port, nil
}

// Shutdown implements memberlist.Transport. The sockets stay open for the next serf
// instance, unless the whole Mesh is shutting down.
func (t *serfTransport) Shutdown() error {
	select {
	case <-t.final:
		return t.transport.Shutdown()
	default:
		t.closeLibraryConns()
		return nil
	}
}
