package mesh

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// conflictRetryInterval is the time between attempts to resolve a name conflict.
//
// Two live processes with the same name are in conflict, and the process that joined
// first keeps the name. The peers of the first process refuse the second process. The
// second process then dials the first to confirm the conflict, and exits.

const conflictRetryInterval = time.Second

// A conflict reports that two addresses claim the same node name.
type conflict struct {
	name            string
	known, reported claim
}

// A claim is the address and incarnation under which a node name was announced.
type claim struct {
	addr string
	inc  uint64
}

// conflictingAddr returns the address of another live process that has the same node
// name as peer, or "" if there is none. m.mu must be held.
//
// A process counts as live if its link has received data within linkQuiet. A restarted
// node therefore does not conflict with its previous process. If that process exited,
// it closed its links. If it lost power, its links stay open but soon go silent.
func (m *Mesh) conflictingAddr(peer hello) string {
	l := m.byName[peer.name]
	rec := m.roster.records[peer.name]
	if l == nil || rec == nil || rec.link == nil || time.Since(l.Heard()) > m.cfg.Timings.linkQuiet() {
		return ""
	}
	have := rec.link.peer
	same := have.process == peer.process
	if min(peer.level, have.level) < protocol.ClusterIDs { // the hello has no process ID
		same = have.addr == peer.addr
	}
	if same {
		return "" // the same process, with a new incarnation or after losing the link
	}
	return have.addr
}

// reportNameConflict asks the control loop to check whether a live process at addr has
// this node's name.
func (m *Mesh) reportNameConflict(addr string, inc uint64) {
	select {
	case m.conflicts <- conflict{name: m.self.name, reported: claim{addr: addr, inc: inc}}:
	default: // safe to drop: the next refusal reports it again
	}
}

// resolveNameConflict dials the address in c to check whether another live process has
// this node's name. It returns an error that matches ErrNameTaken if this process must
// exit. A previous process of this node causes no conflict, because that process either
// does not answer or reports that it is about to exit.
func (m *Mesh) resolveNameConflict(ctx context.Context, c claim) error {
	interval := min(conflictRetryInterval, m.cfg.Timings.NameGrace/4)
	since, lost, warned := time.Now(), 0, false
	for {
		self := m.currentHello()
		conn, _, err := m.handshake(ctx, kindHello, c.addr, self)
		graceExpired := time.Since(since) >= m.cfg.Timings.NameGrace
		var refused *refusedError
		switch {
		case err == nil:
			conn.Close() // the node at that address has another name
			return nil
		case oserr.Is(err, syscall.ECONNREFUSED), errors.Is(err, errDial) && graceExpired:
			return nil // no process listens at that address
		case errors.Is(err, errDial): // possibly a local network problem; retry
		case !errors.As(err, &refused) || refused.code != refusedName:
			return nil
		case refused.level == 0 && self.inc < c.inc, refused.level > 0 && !refused.leaving && !yields(self, refused.helloExt):
			m.cfg.Logger.Error("another live process has this node's name; that process will exit, and this node keeps running", "addr", c.addr)
			m.lastNameConflict.Store(&Namesake{c.addr, time.Now()})
			return nil
		case refused.level == 0 && graceExpired, refused.level > 0 && !refused.leaving && (lost > 0 || m.count.stats().LinksMade == 0):
			return m.nameTaken(c.addr, refused.helloExt)
		default:
			if !refused.leaving {
				lost++
			}
			if !warned {
				m.cfg.Logger.Warn("another live process has this node's name; node names must be unique", "addr", c.addr)
			}
			warned = true
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(interval):
		}
	}
}

// yields reports whether this process loses a name conflict with another process. If
// only one of the two has links, the process without links loses. Otherwise the younger
// process loses. Both sides compute the same result.
func yields(self hello, other helloExt) bool {
	if self.linked != other.linked {
		return other.linked
	}
	return self.process > other.process
}

func (m *Mesh) nameTaken(addr string, other helloExt) error {
	what := "a live node"
	if other.node != 0 && other.node == m.node {
		what = "a live node with a copy of this data directory"
	}
	return fmt.Errorf("%w: %s at %s is already named %q; give this node another name", ErrNameTaken, what, addr, m.self.name)
}

// A Namesake describes another process that used this node's name, and that has to exit
// because of the name conflict.
type Namesake struct {
	Addr string
	Seen time.Time
}

// Namesake returns the most recently seen process that used this node's name, or nil.
func (m *Mesh) Namesake() *Namesake { return m.lastNameConflict.Load() }
