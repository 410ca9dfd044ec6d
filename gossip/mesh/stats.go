package mesh

import (
	"errors"
	"sync"

	"github.com/meshkv/meshkv/trust"
)

// Stats holds a Mesh's gauges, and its counters since New.
type Stats struct {
	Alive int // current number of live members, including this node
	Links int // current number of links

	Dials, DialFailures  int64
	Joins                int64 // exchanges of member lists (push/pulls) started by this package rather than by memberlist
	Merges               int64 // member lists received and merged, whichever side started the exchange
	JoinsDropped         int64 // push/pull requests dropped because the queue was full
	Late                 bool  // true while this node is short of CPU time (its timers fire late), so failure detection is suspended
	TimersLate           int64 // control loop timers that fired at least 200 ms late, a sign of CPU starvation
	PingsVouched         int64 // indirect pings that this node answered on another member's behalf, because that member's link was active
	PingsVoid            int64 // SWIM pings whose result was ignored because this node was short of CPU time
	Suspicions           int64 // times this node suspected a member that did not ack its ping
	Refutations          int64 // times this node refuted a report that it is suspect or dead
	LinksMade, LinksLost int64
	LinksRefused         int64 // links that this node refused during the handshake
	LinksFuture          int64 // links refused because the peer's start time is over 10 min ahead of our clock
	LinksFull            int64 // refused because this node has MaxLinks links
	LinksSurplus         int64 // links closed because neither side wanted them

	API, Server, Relay PortStats // API, Raft server and relay connections, respectively

	RemovalsLost int64 // notices of a removed member that a busy link dropped; serf also gossips them

	StreamsUnknown   int64 // inbound streams with an unknown protocol, or that sent nothing in time
	StreamsOverLimit int64 // inbound streams closed because too many streams were in their handshake, enrolling or exchanging member lists
	StreamsEnded     int64 // streams closed because the peer is no longer trusted
	StreamsPlain     int64 // plaintext streams that this secured node rejected
	// StreamsDistrusted counts inbound streams whose peer failed authentication.
	StreamsDistrusted Distrusted
	PacketsPlain      int64 // plaintext packets that this secured node dropped
	PacketsOtherKey   int64 // packets dropped because they were encrypted with an unknown key
	PacketsAgain      int64 // packets dropped as replayed or far too old
	PacketsForged     int64 // packets dropped because they were tampered with, or were plaintext in an unknown format

	PacketsCarried  int64 // packets tunneled over links, to or from members behind NAT
	PacketsPassed   int64 // packets forwarded as a relay for other members; these also count in PacketsCarried
	PacketsStranded int64 // packets not tunneled because the link was gone or its queue was full
	Relayed         int64 // connections between two other members that this node relayed
	RelayedBytes    int64 // bytes relayed, counted when a relayed connection closes

	PacketsUnknown  int64
	PacketsOurs     int64 // packets that look like meshkv's own, but are corrupt or from a later version
	PacketsDropped  int64 // packets dropped because memberlist did not read them fast enough
	MessagesDropped int64 // messages that memberlist dropped because its handler queue was full
	Claims          int64 // reports that a member restarted at a new address, for which a dial was scheduled
	ForeignMembers  int64 // members refused because they belong to another cluster
	WarningsDropped int64
}

// PortStats counts the connections of one service: API, consensus or relay.
type PortStats struct {
	Open                int   // inbound connections that are currently open
	Made, Refused       int64 // inbound connections accepted and refused
	Dials, DialFailures int64
}

// Distrusted counts streams by the reason why the peer failed authentication.
type Distrusted struct {
	Foreign int64 // the certificate was issued by another cluster's CA
	Expired int64
	Revoked int64
	Other   int64 // no certificate, a certificate that identifies no node, or another TLS error
}

// counters is a Stats that is safe for concurrent updates.
type counters struct {
	mu sync.Mutex // protects Stats
	Stats
}

// add adds n to field, which must point into c.Stats.
func (c *counters) add(field *int64, n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	*field += n
}

func (c *counters) inc(field *int64) { c.add(field, 1) }

func (c *counters) stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Stats
}

// refused counts a link that this node refused.
func (c *counters) refused(code refusal) {
	c.inc(&c.LinksRefused)
	switch code {
	case refusedFuture:
		c.inc(&c.LinksFuture)
	case refusedFull:
		c.inc(&c.LinksFull)
	}
}

// authFailed counts a stream whose peer failed authentication for the given reason.
func (c *counters) authFailed(reason error) {
	switch {
	case errors.Is(reason, trust.ErrForeign):
		c.inc(&c.StreamsDistrusted.Foreign)
	case errors.Is(reason, trust.ErrExpired):
		c.inc(&c.StreamsDistrusted.Expired)
	case errors.Is(reason, trust.ErrRevoked):
		c.inc(&c.StreamsDistrusted.Revoked)
	default:
		c.inc(&c.StreamsDistrusted.Other)
	}
}
