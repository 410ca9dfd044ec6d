package status

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/forward"
)

const (
	// suspectAfter is how long a member must stay suspect before Check blames the
	// network. A member that has crashed is declared failed sooner. Like SWIM's suspicion
	// timeout, the period grows with log10 of the cluster's size above ten members.
	suspectAfter = 8 * time.Second
	// clearAfter is how long a linked member must stay free of suspicion before
	// Check forgets its earlier suspicion. The delay is needed because an unreachable
	// member looks alive for a few seconds each time it rejoins.
	clearAfter = 20 * time.Second

	pollInterval   = 6 * time.Second // minimum time between two polls of peers
	pollTimeout    = 2 * time.Second // for one poll of all peers
	maxPolledPeers = 3
)

// A Reachability tracks which members cannot reach each other. One goroutine calls Check, and any
// goroutine may call Warnings.
type Reachability struct {
	self  string
	mesh  *mesh.Mesh
	peers *forward.Forwarder
	log   *slog.Logger

	suspicions suspicions
	views      []peerView // result of the last poll
	lastPoll   time.Time
	healthy    *mesh.Snapshot // the members at the last Check, if it found nothing

	mu       sync.Mutex // protects warnings
	warnings []problem.Problem
}

// A peerView is the member list of another node.
type peerView struct {
	from    string
	members []client.Member
}

// NewReachability returns a Reachability for the node named self.
func NewReachability(self string, m *mesh.Mesh, peers *forward.Forwarder, log *slog.Logger) *Reachability {
	return &Reachability{self: self, mesh: m, peers: peers, log: log, suspicions: make(suspicions)}
}

// Warnings returns the result of the last Check.
func (r *Reachability) Warnings() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.warnings)
}

// Check updates the warnings. It may block for up to two seconds while it polls peers.
func (r *Reachability) Check(ctx context.Context, now time.Time) {
	list, lost := r.mesh.Snapshot(), r.mesh.AddressLost()
	silent, noUDP, cannotReachUs, stalling := r.mesh.Silent(), r.mesh.WithoutUDP(), r.mesh.NotReachedBy(), r.mesh.Stalling()
	if list == r.healthy && !lost && len(silent)+len(noUDP)+len(cannotReachUs)+len(stalling) == 0 {
		return
	}
	members := r.mesh.Members() // unlike the snapshot, it has the round-trip times
	unresponsive := union(r.withoutCrashed(r.suspicions.update(now, members)), silent)

	// An MTU problem also makes a member look unreachable. Remove such members from the
	// other lists, so that they do not get a misleading firewall warning too.
	explained := func(name string) bool { return slices.Contains(stalling, name) }
	unresponsive, cannotReachUs = slices.DeleteFunc(unresponsive, explained), slices.DeleteFunc(cannotReachUs, explained)

	switch {
	case len(unresponsive)+len(noUDP)+len(cannotReachUs) == 0:
		r.views = nil
	case now.Sub(r.lastPoll) >= pollInterval:
		r.views, r.lastPoll = r.pollPeers(ctx, members), now
	}

	var all []problem.Problem
	if lost {
		all = append(all, problem.Problem{
			Code:  problem.AddressLost,
			Cause: fmt.Sprintf("this machine no longer has the address of %s, which this node advertises to other nodes", r.mesh.Addr()),
			Fix:   "Restore the address or the route to the other nodes, or restart the node with a different --bind address",
		})
	}
	if len(stalling) > 0 {
		all = append(all, problem.Problem{
			Code:  problem.MTU,
			Cause: fmt.Sprintf("connections between this node and %s open and then hang while small packets pass. Most likely, the network drops large packets (an MTU black hole)", joinNames(stalling)),
			Fix:   `lower the MTU of the interfaces to that of the path, or let ICMP "packet too big" messages through`,
		})
	}
	all = slices.Concat(all, addressWarnings(r.self, members, localAddrs), firewallWarnings(r.self, members, unresponsive, noUDP, cannotReachUs, r.views))
	if r.healthy = nil; len(all)+len(r.suspicions)+len(r.views) == 0 {
		r.healthy = list
	}
	r.mu.Lock()
	r.warnings = all
	r.mu.Unlock()
}

// withoutCrashed removes the suspects that have no link and that SWIM has declared failed.
// A node that is overloaded or has just started lists such members as suspect for a while.
func (r *Reachability) withoutCrashed(suspects []string) []string {
	alive := r.mesh.Unreliable()
	return slices.DeleteFunc(suspects, func(name string) bool {
		m, _ := r.mesh.Member(name)
		return m.RTT == 0 && !slices.Contains(alive, name)
	})
}

// pollPeers fetches the member lists of up to maxPolledPeers linked peers.
func (r *Reachability) pollPeers(ctx context.Context, members []mesh.Member) []peerView {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var (
		wg     sync.WaitGroup
		mu     sync.Mutex // protects views
		views  []peerView
		polled int
	)
	for _, peer := range members {
		if peer.Name == r.self || peer.RTT == 0 || peer.Inc == 0 || peer.Status != mesh.StatusAlive || polled == maxPolledPeers {
			continue
		}
		polled++
		wg.Go(func() {
			err := r.peers.Client(ctx, peer.Name, func(ctx context.Context, c *client.Client) error {
				seen, err := c.Members(ctx)
				if err == nil {
					mu.Lock()
					views = append(views, peerView{peer.Name, seen})
					mu.Unlock()
				}
				return err
			})
			if err != nil {
				r.log.Debug("cannot fetch the member list of a peer", "peer", peer.Name, "err", err)
			}
		})
	}
	wg.Wait()
	slices.SortFunc(views, func(a, b peerView) int { return strings.Compare(a.from, b.from) })
	return views
}

// suspicions tracks, by member name, how long the failure detector has suspected each member.
type suspicions map[string]*suspicion

// A suspicion is a period in which one incarnation of a member was repeatedly suspect.
type suspicion struct {
	inc         uint64
	first, last time.Time // when the member was first and last seen as suspect
	linked      bool      // this node had a link to the member when the member was last seen as suspect
}

// update records the current state of the members, and returns the sorted names of those
// that have been suspect for too long; see suspectAfter.
func (s suspicions) update(now time.Time, members []mesh.Member) (names []string) {
	listed := make(map[string]bool)
	for _, m := range members {
		old := s[m.Name]
		if old != nil || m.Status == mesh.StatusSuspect {
			listed[m.Name] = true
		}
		switch {
		case m.Status == mesh.StatusSuspect && (old == nil || old.inc != m.Inc):
			s[m.Name] = &suspicion{m.Inc, now, now, m.RTT > 0}
		case m.Status == mesh.StatusSuspect:
			old.last, old.linked = now, m.RTT > 0
		case m.Status != mesh.StatusAlive || old != nil && (old.inc != m.Inc || !old.linked):
			delete(s, m.Name)
		}
	}
	minPeriod := time.Duration(float64(suspectAfter) * max(1, math.Log10(float64(len(members)))))
	for name, period := range s {
		switch {
		case now.Sub(period.last) >= clearAfter || !listed[name]:
			delete(s, name)
		case period.last.Sub(period.first) >= minPeriod:
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
