// Package relays chooses the members that forward traffic to a node that cannot be dialed.
//
// A member is undialable if peers cannot connect to its advertised address, because the member is
// behind NAT or behind a firewall that allows only outbound connections. Such a member keeps links
// to a few dialable members, called its relays, and publishes their IDs in a serf tag. A peer that
// has a link to the member sends packets over that link. Other peers send packets through a relay.
// To open a stream, a peer asks the member to dial out; see package detour.
//
// The package performs no I/O and reads no clock. Its types are not safe for concurrent use.
package relays

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/paths"
	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	// Max is the number of relays per undialable member.
	Max = 3
	// updateInterval is the minimum time between updates of the published tags.
	updateInterval = time.Second
)

// Candidates returns the members among which the node self chooses its relays. Unreliable
// members only fill the list up to Max, so that they cannot displace a working member.
func Candidates(self string, working, unreliable []string) []string {
	if len(working) >= Max {
		return working
	}
	return slices.Concat(working, overlay.Relays(self, unreliable, Max-len(working)))
}

// A Link describes this node's link to a member. It is zero if there is none.
type Link struct {
	Open    bool
	Active  bool // the link has received data recently
	Stalled bool // an earlier connection to the member hung
	// Distance is the shortest round trip, or 0 if it is unknown. Unlike the current round
	// trip, it does not rise with the load.
	Distance time.Duration
}

// Links returns the link to the named member.
type Links func(name string) Link

func (l Links) distance(name string) time.Duration { return l(name).Distance }

// A Need describes a node that peers cannot dial.
type Need struct {
	Candidates  []string
	NATExpected bool     // see [Tag]
	Partial     bool     // see [Tag]
	Direct      []uint64 // the servers to which this server is linked without a relay
}

// A Change says which of the node's serf tags must be published again.
type Change struct{ Tag, Direct bool }

// A Selector holds the relays of one node. The slices that it returns must not be modified.
type Selector struct {
	self   string
	wanted []string

	published []string // sorted
	tag       string
	direct    []uint64
	updated   time.Time
}

// NewSelector returns the Selector of the named node, which has no relays.
func NewSelector(self string) *Selector { return &Selector{self: self} }

// Wanted returns the members to which the node should keep links, so that they can be its relays.
func (s *Selector) Wanted() []string { return s.wanted }

// Published returns the sorted names of the relays that the node has announced.
func (s *Selector) Published() []string { return s.published }

// Tag returns the value of the serf tag that announces the relays, or "" if there are none.
func (s *Selector) Tag() string { return s.tag }

// Direct returns the last [Need.Direct] that was published.
func (s *Selector) Direct() []uint64 { return s.direct }

// Reset discards the relays, because the node has a new address.
func (s *Selector) Reset() { *s = Selector{self: s.self, direct: s.direct} }

// Withdraw gives up the relays of a node that peers can dial. It must be repeated, because
// updates are rate limited.
func (s *Selector) Withdraw(now time.Time) Change {
	s.wanted = nil
	return s.publish(now, nil, Need{})
}

// Choose selects the relays among the candidates that have a link, preferring those that work
// and are near. It must be repeated, because updates are rate limited.
func (s *Selector) Choose(now time.Time, need Need, links Links) Change {
	s.wanted = overlay.Relays(s.self, need.Candidates, Max)
	usable := filter(need.Candidates, func(name string) bool { return links(name).Open })
	if len(usable) == 0 { // the lack of relays is most likely temporary, so keep the published ones
		return Change{}
	}
	if working := filter(usable, func(name string) bool { return !links(name).Stalled }); len(working) > 0 {
		usable = working
	}
	near, far := paths.Nearest(usable, s.published, links.distance)
	chosen := overlay.Relays(s.self, near, Max)
	chosen = append(chosen, overlay.Relays(s.self, far, Max-len(chosen))...)
	slices.Sort(chosen)
	return s.publish(now, chosen, need)
}

func (s *Selector) publish(now time.Time, chosen []string, need Need) Change {
	if now.Sub(s.updated) < updateInterval {
		return Change{}
	}
	tag := Tag{NATExpected: need.NATExpected, Partial: need.Partial}
	for _, name := range chosen {
		tag.Relays = append(tag.Relays, ID(name))
	}
	encoded := tag.String()
	change := Change{Tag: encoded != s.tag, Direct: !slices.Equal(need.Direct, s.direct)}
	if change != (Change{}) {
		s.published, s.tag, s.direct, s.updated = chosen, encoded, need.Direct, now
	}
	return change
}

// MeetingPoints returns the relays that this node and the named member should dial in order to
// connect to each other: the nearest ones, avoiding those that the member has failed to reach
// according to its path record. It returns none if this node has no other relay than the member,
// which normally means that the member can dial this node.
func (s *Selector) MeetingPoints(now time.Time, member string, path *paths.Peer, links Links) []string {
	points := filter(s.published, func(name string) bool { return name != member })
	if len(points) == 0 {
		return nil
	}
	points = path.Rendezvous(now, points)
	if active := filter(points, func(name string) bool { return links(name).Active }); len(active) > 0 {
		points, _ = paths.Nearest(active, nil, links.distance)
	}
	return points
}

func filter(names []string, keep func(string) bool) (kept []string) {
	for _, name := range names {
		if keep(name) {
			kept = append(kept, name)
		}
	}
	return kept
}
