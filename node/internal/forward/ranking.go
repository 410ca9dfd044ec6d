package forward

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/node/internal/peers"
)

const (
	// cooldown is how long a peer is ranked last after it timed out or had no quorum.
	cooldown = 10 * time.Second
	// rankingTTL is how long a ranking is reused, unless its first peer fails.
	rankingTTL = time.Second
	// maxKeyspaces bounds the maps that are keyed by keyspace. A full map is cleared.
	maxKeyspaces = 4096
)

// A ranking is the order in which the replicas of a keyspace are tried. It is cached
// because the cost of computing it grows with the size of the cluster.
type ranking struct {
	peers    []string // never modified
	computed time.Time
}

// Avoid ranks peer behind all other replicas for a cooldown period.
func (f *Forwarder) Avoid(peer string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(f.avoidUntil, func(_ string, until time.Time) bool { return now.After(until) })
	f.avoidUntil[peer] = now.Add(cooldown)
	clear(f.rankings)
}

// Prefer ranks peer first for keyspace. Sticking to one replica gives clients
// read-your-writes and monotonic reads for as long as that replica is available.
func (f *Forwarder) Prefer(keyspace, peer string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.preferred[keyspace] == peer {
		return
	}
	if len(f.preferred) >= maxKeyspaces {
		clear(f.preferred)
	}
	f.preferred[keyspace] = peer
	delete(f.rankings, keyspace)
}

// Preferred returns the peer that last answered a call on keyspace, or "" if none has.
func (f *Forwarder) Preferred(keyspace string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.preferred[keyspace]
}

// Candidates returns the replicas of keyspace in the order in which Call tries them. The
// result may be up to a second old, and must not be modified.
func (f *Forwarder) Candidates(keyspace string) []string {
	f.mu.Lock()
	cached := f.rankings[keyspace]
	f.mu.Unlock()
	if time.Since(cached.computed) < rankingTTL {
		return cached.peers
	}
	names := f.rank(keyspace)
	if len(names) > 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		if len(f.rankings) >= maxKeyspaces {
			clear(f.rankings)
		}
		f.rankings[keyspace] = ranking{names, time.Now()}
	}
	return names
}

// rank orders the live replicas of keyspace: the preferred peer, peers in this zone, other
// peers, disposable ones, those with an unreliable path or in a cooldown, and those that have
// stopped or are isolated. Within each class, a lower round-trip time comes first and an unknown
// one last.
func (f *Forwarder) rank(keyspace string) []string {
	live := slices.DeleteFunc(f.cfg.Replicas(keyspace), func(m *peers.Member) bool { return !m.Responsive() })
	paths := make(map[string]mesh.Path, len(live))
	for _, m := range live {
		paths[m.Name] = f.cfg.Path(m.Name)
	}
	f.mu.Lock()
	preferred, avoidUntil, now := f.preferred[keyspace], maps.Clone(f.avoidUntil), time.Now()
	f.mu.Unlock()
	class := func(m *peers.Member) int {
		switch {
		case m.Stopped, m.Isolated:
			return 5
		case now.Before(avoidUntil[m.Name]), paths[m.Name].Unreliable:
			return 4
		case m.Name == preferred:
			return 0
		case m.Disposable(): // if it vanishes, a write hangs or is lost
			return 3
		case m.Zone == f.cfg.Zone:
			return 1
		}
		return 2
	}
	rtt := func(m *peers.Member) time.Duration { return cmp.Or(paths[m.Name].RTT, time.Hour) }
	slices.SortStableFunc(live, func(a, b *peers.Member) int {
		return cmp.Or(cmp.Compare(class(a), class(b)), cmp.Compare(rtt(a), rtt(b)))
	})
	names := make([]string, len(live))
	for i, m := range live {
		names[i] = m.Name
	}
	return names
}
