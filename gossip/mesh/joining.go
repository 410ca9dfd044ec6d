package mesh

import (
	"context"
	"math/rand/v2"
	"strings"

	"github.com/hashicorp/serf/serf"
)

// askJoin has membership exchange everything with the node at addr, a push/pull. Its name may stand before that, with a slash.
func (m *Mesh) askJoin(addr string) {
	select {
	case m.joins <- addr:
	default: // the roster asks again
		m.count.one(&m.count.JoinsDropped)
	}
}

// joinIfFailed makes a member known that is there and takes no link more.
func (m *Mesh) joinIfFailed(a action) {
	m.mu.Lock()
	rec := m.roster.records[a.name]
	known := rec != nil && rec.member.Status == StatusAlive
	m.mu.Unlock()
	if !known {
		m.askJoin(a.addr)
	}
}

// exchanges is how many push/pulls it takes to know the node at addr. After a partition each side has the other dead at an equal
// SWIM incarnation, so that the first one only makes each refute its death, and the second one brings the refutations.
func (m *Mesh) exchanges(addr string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if rec := m.roster.at(addr[strings.IndexByte(addr, '/')+1:]); rec != nil && rec.member.Status == StatusFailed {
		return 2
	}
	return 1
}

// known says whether membership has learned meanwhile of the member at addr, which has a link: a push/pull that takes long is asked for
// again before it ends.
func (m *Mesh) known(addr string) bool {
	name, _, named := strings.Cut(addr, "/")
	m.mu.Lock()
	defer m.mu.Unlock()
	rec := m.roster.records[name]
	return named && rec != nil && rec.link != nil && !m.roster.wantsJoin(rec)
}

// rejoin asks one of those whom an earlier process knew, before there is a link.
func (m *Mesh) rejoin(ctx context.Context, s *serf.Serf) {
	for _, i := range rand.Perm(len(m.recalled)) {
		f := m.recalled[i]
		if ctx.Err() != nil {
			return
		}
		if f.name == m.self.name {
			continue
		}
		if _, err := s.Memberlist().Join([]string{f.name + "/" + f.addr}); err == nil {
			return
		}
	}
}

// serfJoin joins addr through serf. serf serializes joins with a sync.Mutex that it holds across
// network I/O, so they queue here instead; see package iomutex.
func (m *Mesh) serfJoin(s *serf.Serf, addr string) error {
	m.joinMu.Lock()
	defer m.joinMu.Unlock()
	_, err := s.Join([]string{addr}, true)
	return err
}

// join runs the push/pulls, one after another.
//
// The first one that succeeds is serf's. It tells the whole cluster that this node came, which is stronger than an earlier
// notice that it left. Those that follow are between two nodes alone.
func (m *Mesh) join(ctx context.Context, s *serf.Serf) {
	announced := false
	for {
		select {
		case <-ctx.Done():
			return
		case addr := <-m.joins:
			if m.known(addr) {
				continue
			}
			for range m.exchanges(addr) {
				if ctx.Err() != nil {
					return
				}
				m.count.one(&m.count.Joins)
				var err error
				if announced {
					_, err = s.Memberlist().Join([]string{addr})
				} else {
					err = m.serfJoin(s, addr)
					announced = err == nil
				}
				if err != nil {
					m.cfg.Logger.Debug("no join", "addr", addr, "err", err)
					break
				}
			}
		}
	}
}
