package mesh

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
	"github.com/vmihailenco/msgpack/v5"
)

var errForeign = errors.New("member of another cluster")

// metaDelegate wraps serf's memberlist delegate to override the node metadata (the
// encoded tags).
type metaDelegate struct {
	memberlist.Delegate
	meta *atomic.Pointer[[]byte] // encoded tags; if the stored pointer is nil, serf's own metadata is used
}

// NodeMeta implements memberlist.Delegate and is called under memberlist's locks. The
// override exists because serf's own method for changing tags has a data race with the
// code that reads the tags.
func (g *metaDelegate) NodeMeta(limit int) []byte {
	if b := g.meta.Load(); b != nil && len(*b) <= limit {
		return *b
	}
	return g.Delegate.NodeMeta(limit)
}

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

// conflictDelegate forwards node name conflicts to the control loop. It replaces serf's
// own conflict resolution, which takes a majority vote. That vote can pick an old
// address that the members remember instead of the process that is running now.
type conflictDelegate struct{ out chan<- conflict }

// NotifyConflict is called under memberlist's lock.
func (g *conflictDelegate) NotifyConflict(existing, other *memberlist.Node) {
	select {
	case g.out <- conflict{name: existing.Name, known: claimOf(existing), reported: claimOf(other)}:
	default: // safe to drop: every push/pull reports the conflict again
	}
}

func claimOf(n *memberlist.Node) claim {
	c := claim{addr: n.Address()}
	if tags := decodeTags(n.Meta); tags != nil {
		c.inc, _ = strconv.ParseUint(tags[tagInc], 36, 64)
	}
	return c
}

// encodeTags encodes tags in serf's format: a magic byte followed by a msgpack map.
// decodeTags is its inverse.
func encodeTags(tags map[string]string) ([]byte, error) {
	b, err := msgpack.Marshal(tags)
	return append([]byte{255}, b...), err
}

func decodeTags(meta []byte) map[string]string {
	if len(meta) < 2 || len(meta) > memberlist.MetaMaxSize || meta[0] != 255 {
		return nil
	}
	var tags map[string]string
	if msgpack.Unmarshal(meta[1:], &tags) != nil {
		return nil
	}
	return tags
}

// aliveCache wraps an AliveDelegate and skips it for a member whose name, address and
// tags it has already accepted. Each alive message arrives about a dozen times, and
// decoding the tags is the most expensive part of handling it.
type aliveCache struct {
	memberlist.AliveDelegate
	state *atomic.Pointer[clusterState]
	seed  maphash.Seed

	// memberlist's lock protects the fields below.
	builtFor *clusterState     // cluster state for which the cache was built; if the state changes, the cache is cleared
	accepted map[string]uint64 // member name to hash of its accepted address and tags
}

func newAliveCache(d memberlist.AliveDelegate, state *atomic.Pointer[clusterState]) *aliveCache {
	return &aliveCache{AliveDelegate: d, state: state, seed: maphash.MakeSeed()}
}

// NotifyAlive is called under memberlist's lock.
func (g *aliveCache) NotifyAlive(n *memberlist.Node) error {
	if b := g.state.Load(); g.accepted == nil || b != g.builtFor || len(g.accepted) >= maxAliveCache {
		g.builtFor, g.accepted = b, make(map[string]uint64)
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

// listGuard replaces serf's memberlist.MergeDelegate, which decodes the tags of a joining
// node's member list so slowly that this is a third of the cost of a push/pull. serf still
// validates each member when it is reported alive.
type listGuard struct{ guard serf.MergeDelegate }

// NotifyMerge implements memberlist.MergeDelegate.
func (g listGuard) NotifyMerge(nodes []*memberlist.Node) error {
	members := make([]*serf.Member, len(nodes))
	for i, n := range nodes {
		members[i] = &serf.Member{Name: n.Name, Addr: n.Addr, Port: n.Port, Tags: decodeTags(n.Meta)}
	}
	return g.guard.NotifyMerge(members)
}

// clusterGuard is a serf.MergeDelegate that refuses members of other clusters. Stock
// serf nodes have no cluster tag and are accepted.
type clusterGuard struct {
	cluster string
	state   *atomic.Pointer[clusterState]
	count   *counters
}

// NotifyMerge is called with a single member when that member is reported alive, and
// with a whole member list when a node joins. It rejects the whole list in two cases:
//   - Any member has a different cluster name.
//   - Some member has a different cluster ID, and no member belongs to this cluster.
//
// If the list mixes members of this cluster with members that have another cluster ID,
// the list is accepted. The foreign members are rejected later, when each is reported
// alive.
func (g *clusterGuard) NotifyMerge(members []*serf.Member) error {
	var foreign error
	own := false
	for _, m := range members {
		if m.Tags[tagInc] != "" && m.Tags[tagCluster] != g.cluster {
			g.count.inc(&g.count.ForeignMembers)
			return fmt.Errorf("%w: node %s at %s has a different cluster name", errForeign, strconv.Quote(m.Name), addrOf(m))
		}
		switch id := m.Tags[tagClusterID]; {
		case id != "" && !g.isOurs(id):
			foreign = fmt.Errorf("%w: node %s at %s has cluster ID %q, which is not this cluster's ID", errForeign, strconv.Quote(m.Name), addrOf(m), id)
		case m.Tags[tagInc] != "":
			own = true
		}
	}
	if foreign != nil && !own {
		g.count.inc(&g.count.ForeignMembers)
		return foreign
	}
	return nil
}

// isOurs reports whether id is one of this cluster's IDs. A node that has no cluster ID
// yet accepts any ID, but only once the node has a peer or has stopped searching for
// its seeds.
func (g *clusterGuard) isOurs(id string) bool {
	b := g.state.Load()
	if len(b.ids) == 0 {
		return b.hadPeers || !time.Now().Before(b.searchUntil)
	}
	return slices.ContainsFunc(b.ids, func(o ClusterID) bool { return o.String() == id })
}

func addrOf(m *serf.Member) string {
	return net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port)))
}
