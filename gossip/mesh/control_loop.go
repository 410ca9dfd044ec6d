package mesh

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/swim"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// control is the control loop. It periodically asks the roster (the membership state
// machine) for actions, such as dials, and runs each in a goroutine that it adds to
// work. After idleAfter without activity, the loop runs less often until the method
// poke wakes it.
func (m *Mesh) control(ctx context.Context, cancel context.CancelCauseFunc, work *sync.WaitGroup) {
	next := time.NewTimer(0)
	defer next.Stop()
	lastActivity, idle := time.Now(), false
	checking := make(chan struct{}, 1) // semaphore: one name conflict check at a time
	for {
		select {
		case <-ctx.Done():
			return
		case due := <-next.C:
			awaitCPU(m.cfg.Network)
			now := time.Now()
			if m.tick(ctx, due, now, work) {
				lastActivity = now
			}
			delay := tickDelay(now, lastActivity)
			idle = delay > controlTick
			next.Reset(delay)
			continue
		case <-m.activity:
		case c := <-m.conflicts:
			m.handleConflict(ctx, cancel, work, c, checking)
		case err := <-m.revoked:
			cancel(err)
		}
		lastActivity = time.Now()
		if idle {
			idle = false
			next.Reset(0)
		}
	}
}

// tickDelay returns the time until the control loop's next tick, given the time of its
// last activity.
func tickDelay(now, lastActivity time.Time) time.Duration {
	if now.Sub(lastActivity) < idleAfter {
		return controlTick
	}
	return pulse.Until(now, idleTick)
}

// tick runs the iteration of the control loop that was scheduled for due, and reports whether
// a member changed or an action was started.
func (m *Mesh) tick(ctx context.Context, due, now time.Time, work *sync.WaitGroup) bool {
	m.mu.Lock()
	if m.roster.monitor.TimerFired(due, now) {
		if m.local().Starved { // so this is not the first late timer
			m.roster.monitor.NoteOverload(m.roster.uptime(now))
		}
		m.count.inc(&m.count.TimersLate)
	}
	m.refreshLinkLiveness(now)
	m.roster.monitor.NotePings(now, m.swim.Pings.Load())
	wasPartial := m.roster.search.Partial()
	acts := m.roster.tick(now, maxDialing-int(m.dialing.Load()))
	var obsolete []*Link // to be replaced by direct or encrypted links
	if wasPartial && !m.roster.search.Partial() {
		obsolete = relayedLinks(m.byName)
	}
	if l := m.roster.local(now); l != m.local() {
		m.condition.Store(&l)
	}
	if isolated := m.local().Isolated; isolated != m.me.reportsIsolation {
		m.me.reportsIsolation = isolated
		m.swim.NoteIsolation()
		m.updateTags()
	}
	m.swim.IgnorePings.Store(m.roster.monitor.IgnoresPings(now, m.roster.lists.lastContact.IsZero()))
	m.updateRoutes(now)
	m.startAddressTests(ctx, now, work)
	m.updateWanted()
	m.updateSecurity()
	if m.cfg.Security != nil && m.cfg.Permissive {
		obsolete = append(obsolete, needlessPlaintextLinks(m.byName, m.roster.records)...)
	}
	changed := len(m.roster.changed) > 0 // for example, a member became suspect
	m.mu.Unlock()
	if changed {
		wait.Notify(m.wake)
	}
	for _, l := range obsolete {
		l.Close()
	}
	for _, a := range acts {
		m.act(ctx, a, work)
	}
	return changed || len(acts) > 0
}

// updateSecurity tells the packet encryption about a change of the members. m.mu must be held.
func (m *Mesh) updateSecurity() {
	if m.cfg.Security == nil || m.securedVersion == m.roster.version {
		return
	}
	m.securedVersion = m.roster.version
	m.cfg.Security.SetMembers(len(m.roster.order))
	if m.cfg.Permissive {
		m.transport.encryptedAddrs.Store(m.roster.encryptedMembers())
	}
}

// needlessPlaintextLinks returns the plaintext links to members that have a certificate. A permissive node
// opens one if it redials a peer before it learns that the peer has enrolled. Such a link carries no
// permissions or revocations.
func needlessPlaintextLinks(byName map[string]*Link, records map[string]*record) (links []*Link) {
	for name, l := range byName {
		rec := records[name]
		if !l.Peer.Secured && rec != nil && rec.member.Secured && rec.member.Inc == l.Peer.Inc {
			links = append(links, l)
		}
	}
	return links
}

func (m *Mesh) handleConflict(ctx context.Context, cancel context.CancelCauseFunc, work *sync.WaitGroup, c conflict, checking chan struct{}) {
	if c.name != m.self.name {
		m.cfg.Logger.Debug("two processes at different addresses use the same node name", "peer", c.name, "addr", c.known.addr, "other", c.reported.addr)
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.roster.noteClaim(time.Now(), c.name, c.reported) {
			m.count.inc(&m.count.Claims)
		}
		return
	}
	select {
	case checking <- struct{}{}:
		work.Go(func() {
			defer func() { <-checking }()
			if err := m.resolveNameConflict(ctx, c.reported); err != nil {
				cancel(err)
			}
		})
	default:
	}
}

func (m *Mesh) act(ctx context.Context, a action, work *sync.WaitGroup) {
	switch a.kind {
	case actJoin:
		m.swim.Join(swim.Address{Name: a.name, Addr: a.addr})
	case actSuspect:
		m.swim.SuspectPredecessor(a.name, a.inc)
	case actDrop, actSurplus:
		if a.kind == actSurplus {
			m.count.inc(&m.count.LinksSurplus)
		}
		m.mu.Lock()
		l := m.byName[a.name]
		m.mu.Unlock()
		if l != nil {
			l.Close()
		}
	case actSeed:
		work.Go(func() { m.dialSeed(ctx, a.seed, work) })
	case actSearch:
		work.Go(func() { m.searchGateways(ctx, a) })
	case actDial, actProbe, actFormer:
		work.Go(func() {
			if l := m.runDial(ctx, a); l != nil {
				m.serve(ctx, l)
			}
		})
	}
}

// refreshLinkLiveness rechecks the peers that SWIM reports as failed but that have a
// link. It tells the roster when each of those links last received data. m.mu must be
// held.
func (m *Mesh) refreshLinkLiveness(now time.Time) {
	for _, name := range m.roster.failedWithLink() {
		if l := m.byName[name]; l != nil {
			m.roster.checkLinkLiveness(now, name, l.Heard())
		}
	}
}
