package group

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// WideArea is the quorum round-trip time from which a leader overlaps its rounds of
	// replication and of ReadIndex. Below it, a request waits only briefly for the previous
	// round, and the larger batches that result save more CPU time than the wait costs.
	WideArea = 10 * time.Millisecond
	// roundTripTTL is how long QuorumRoundTrip reuses its result.
	roundTripTTL = 250 * time.Millisecond
)

// A roundTripCache holds the latest result of Group.QuorumRoundTrip.
type roundTripCache struct {
	mu       sync.Mutex // protects the fields below
	rtt      time.Duration
	computed time.Time
}

// QuorumRoundTrip returns the network round-trip time from this leader to the farthest
// member of its nearest quorum. No commit or ReadIndex round can be faster. The result is 0
// until heartbeats have measured it, and without Config.Heartbeats.
func (g *Group) QuorumRoundTrip() time.Duration {
	c := &g.roundTrip
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.computed) >= roundTripTTL {
		c.rtt, c.computed = g.computeQuorumRoundTrip(), now
	}
	return c.rtt
}

func (g *Group) computeQuorumRoundTrip() time.Duration {
	voters, err := g.voters()
	if err != nil {
		return 0
	}
	var measured []time.Duration // of the voters that can be part of a quorum
	for _, v := range voters {
		if v.ID == g.cfg.ID {
			measured = append(measured, 0)
		} else if rtt := g.transport.roundTrip(v.Addr); rtt > 0 && g.progress.unreachable(raft.ServerID(v.ID)) == nil {
			measured = append(measured, rtt)
		}
	}
	if len(measured) <= len(voters)/2 {
		return 0
	}
	slices.Sort(measured)
	return measured[len(voters)/2]
}

// roundTrip returns the network round-trip time to the replica at addr, or 0 if it is
// unknown.
func (t *transport) roundTrip(addr string) time.Duration {
	if t.heartbeats == nil {
		return 0
	}
	return t.heartbeats.RoundTrip(addr)
}
