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
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/coldsort"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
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
	self      string
	mesh      *mesh.Mesh
	directory *peers.Directory
	forwarder *forward.Forwarder
	log       *slog.Logger

	suspicions suspicions
	views      []peerView // result of the last poll
	lastPoll   time.Time
	healthy    *peers.View // the members at the last Check, if it found nothing

	mu       sync.Mutex // protects warnings
	warnings []problem.Problem
}

// A memberPath is a member with the quality of this node's path to it.
type memberPath struct {
	*peers.Member
	mesh.Path
}

func (m memberPath) linked() bool { return m.RTT > 0 }

// suspect reports whether the member is suspect or isolated for a reason that may lie in the network.
func (m memberPath) suspect() bool {
	return m.Alive() && !m.Healthy() && !m.Stopped || m.Isolated && m.Belongs()
}

func namesOf(members []memberPath, keep func(memberPath) bool) (names []string) {
	for _, m := range members {
		if keep(m) {
			names = append(names, m.Name)
		}
	}
	return names
}

// A peerView is the member list of another node.
type peerView struct {
	from    string
	members []client.Member
}

// NewReachability returns a Reachability for the node named self.
func NewReachability(self string, m *mesh.Mesh, directory *peers.Directory, forwarder *forward.Forwarder, log *slog.Logger) *Reachability {
	return &Reachability{self: self, mesh: m, directory: directory, forwarder: forwarder, log: log, suspicions: make(suspicions)}
}

// Warnings returns the result of the last Check.
func (r *Reachability) Warnings() []problem.Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.warnings)
}

// Check updates the warnings. It may block for up to two seconds while it polls peers.
func (r *Reachability) Check(ctx context.Context, now time.Time) {
	view, impaired, lost := r.directory.View(), r.mesh.ImpairedPaths(), r.mesh.AddressLost()
	if view == r.healthy && !lost && len(impaired) == 0 {
		return
	}
	members := make([]memberPath, len(view.Monitored))
	for i, m := range view.Monitored {
		members[i] = memberPath{m, r.mesh.Path(m.Name)}
	}
	// A node that is overloaded or has just started lists a crashed member as suspect for a while.
	crashed := namesOf(members, func(m memberPath) bool { return !m.linked() && !m.Unreliable && !m.Isolated })
	suspects := slices.DeleteFunc(r.suspicions.update(now, members), func(name string) bool { return slices.Contains(crashed, name) })
	unresponsive := union(suspects, namesOf(members, func(m memberPath) bool { return m.NoDialOut }))
	cannotReachUs := namesOf(members, func(m memberPath) bool { return m.NoDialIn })
	noUDP := namesOf(members, func(m memberPath) bool { return m.NoUDP })
	stalling := namesOf(members, func(m memberPath) bool { return m.Stalling })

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
	r.healthy = nil
	if len(all)+len(r.suspicions)+len(r.views) == 0 {
		r.healthy = view
	}
	r.mu.Lock()
	r.warnings = all
	r.mu.Unlock()
}

// pollPeers fetches the member lists of up to maxPolledPeers linked peers.
func (r *Reachability) pollPeers(ctx context.Context, members []memberPath) []peerView {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	var (
		wg     sync.WaitGroup
		mu     sync.Mutex // protects views
		views  []peerView
		polled int
	)
	for _, peer := range members {
		if !peer.linked() || !peer.Healthy() || polled == maxPolledPeers {
			continue
		}
		polled++
		wg.Go(func() {
			err := r.forwarder.Client(ctx, peer.Name, func(ctx context.Context, c *client.Client) error {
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
	coldsort.SortFunc(views, func(a, b peerView) int { return strings.Compare(a.from, b.from) })
	return views
}

// suspicions tracks, by member name, how long the failure detector has suspected each member.
type suspicions map[string]*suspicion

// A suspicion is a period in which one incarnation of a member was repeatedly suspect.
type suspicion struct {
	inc         crdt.Inc
	first, last time.Time // when the member was first and last seen as suspect
	linked      bool      // this node had a link to the member when the member was last seen as suspect
}

// update records the current state of the members, and returns the sorted names of those
// that have been suspect for too long; see suspectAfter.
func (s suspicions) update(now time.Time, members []memberPath) (names []string) {
	listed := make(map[string]bool)
	for _, m := range members {
		old := s[m.Name]
		if old != nil || m.suspect() {
			listed[m.Name] = true
		}
		switch {
		case m.suspect() && (old == nil || old.inc != m.Inc):
			s[m.Name] = &suspicion{m.Inc, now, now, m.linked()}
		case m.suspect():
			old.last, old.linked = now, m.linked()
		case !m.Healthy() || old != nil && (old.inc != m.Inc || !old.linked):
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
