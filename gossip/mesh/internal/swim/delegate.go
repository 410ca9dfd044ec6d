package swim

import (
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// A delegate wraps serf's memberlist delegate, and replaces those for pings, conflicts and
// merges. memberlist calls most of its methods under its locks.
type delegate struct {
	memberlist.Delegate
	agent *Agent
}

// NodeMeta returns the tags of SetTags. serf's own method for changing tags has a data race
// with the code that reads them.
func (d delegate) NodeMeta(int) []byte { return *d.agent.meta.Load() }

// MergeRemoteState is called after memberlist has merged a peer's member list.
func (d delegate) MergeRemoteState(state []byte, join bool) {
	d.Delegate.MergeRemoteState(state, join)
	d.agent.Count.Merges.Add(1)
}

func (delegate) AckPayload() []byte { return nil }

// NotifyPingComplete is called when a direct ping is acked in time.
func (d delegate) NotifyPingComplete(other *memberlist.Node, _ time.Duration, _ []byte) {
	d.agent.host.Pinged(other.Name, AckedOverUDP)
}

// NotifyConflict replaces serf's own conflict resolution, which takes a majority vote. That
// vote can pick an old address that the members remember instead of the process that is
// running now.
func (d delegate) NotifyConflict(existing, other *memberlist.Node) {
	d.agent.host.Conflict(nodeOf(existing), nodeOf(other))
}

// NotifyMerge checks the member list of a node that joins. serf's version decodes the tags so
// slowly that this is a third of the cost of a push/pull. serf still validates each member
// when it is reported alive.
func (d delegate) NotifyMerge(list []*memberlist.Node) error {
	nodes := make([]Node, len(list))
	for i, n := range list {
		nodes[i] = nodeOf(n)
	}
	if err := d.agent.host.Admit(nodes); err != nil {
		return err
	}
	alive := nodes[:0]
	for i, n := range list {
		if n.State == memberlist.StateAlive {
			alive = append(alive, nodes[i])
		}
	}
	d.agent.host.Listed(alive)
	return nil
}

func nodeOf(n *memberlist.Node) Node {
	return Node{n.Name, addrPort(n.Addr, n.Port), decodeTags(n.Meta)}
}

// An aliveGuard is the serf.MergeDelegate. Because of delegate.NotifyMerge, serf calls it
// only for a member that is reported alive.
type aliveGuard struct{ host Host }

func (g aliveGuard) NotifyMerge(members []*serf.Member) error {
	nodes := make([]Node, len(members))
	for i, m := range members {
		nodes[i] = Node{m.Name, addrPort(m.Addr, m.Port), m.Tags}
	}
	return g.host.Admit(nodes)
}

// aliveCache wraps an AliveDelegate and skips it for a member whose name, address and
// tags it has already accepted. Each alive message arrives about a dozen times, and
// decoding the tags is the most expensive part of handling it.
type aliveCache struct {
	memberlist.AliveDelegate
	epoch *atomic.Uint64
	seed  maphash.Seed

	// memberlist's lock protects the fields below.
	builtFor uint64            // the cache is cleared when the epoch changes
	accepted map[string]uint64 // member name to hash of its accepted address and tags
}

func newAliveCache(d memberlist.AliveDelegate, epoch *atomic.Uint64) *aliveCache {
	return &aliveCache{AliveDelegate: d, epoch: epoch, seed: maphash.MakeSeed()}
}

// NotifyAlive is called under memberlist's lock.
func (g *aliveCache) NotifyAlive(n *memberlist.Node) error {
	if epoch := g.epoch.Load(); g.accepted == nil || epoch != g.builtFor || len(g.accepted) >= maxAliveCache {
		g.builtFor, g.accepted = epoch, make(map[string]uint64)
	}
	var h maphash.Hash
	h.SetSeed(g.seed)
	h.Write(binary.BigEndian.AppendUint16(nil, n.Port))
	h.Write(n.Addr.To16())
	h.Write(n.Meta)
	sum := h.Sum64()
	if last, ok := g.accepted[n.Name]; ok && last == sum {
		return nil
	}
	if err := g.AliveDelegate.NotifyAlive(n); err != nil {
		return err
	}
	g.accepted[n.Name] = sum
	return nil
}

const maxAliveCache = 16 << 10 // maximum number of members in an aliveCache
