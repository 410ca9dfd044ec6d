// Package paths records what a node knows about the network between itself and each peer, and
// chooses how to reach the peer.
//
// A [Peer] is that record. [Peer.Route] derives the choice among the paths (see [Kind]), and
// [Peer.Quality] the summary for the layers above the mesh.
//
// The package performs no I/O and reads no clock. Its types are not safe for concurrent use.
package paths

import "time"

// A Result is the outcome of a test connection to a node's advertised address (a dial-back).
type Result uint8

// The results.
const (
	Untested Result = iota
	Reached
	Missed
)

// A Peer is the record of one peer's addresses and paths. The zero value is ready for use.
type Peer struct {
	// LinkedAddr is the peer's address on the most recent link, or "" if SWIM has reported a
	// newer process since. It may be more current than SWIM's, because SWIM accepts a new
	// address only after the old process has failed.
	LinkedAddr string
	// OtherFamily is the peer's address on that link, if it advertises one of the other IP family.
	OtherFamily string
	// EverLinked is true if this node has had a link to the peer that took no detour.
	EverLinked bool
	// Heard is when a membership datagram last arrived from the peer's address. During a
	// one-way partition, it shows which direction is broken. TCP cannot show that, because a
	// connection fails for both ends.
	Heard time.Time
	// DialIn is the result of the peer's latest dial-back to this node.
	DialIn Result
	// Gateway names the gateway that carried the last stream to the peer, if any.
	Gateway string

	missed  map[string]time.Time // by relay; see MissedRendezvous
	udp     udpMisses
	process process
}

// process holds the facts that are void once the peer restarts. The old process's connections
// may have hung because its machine lost power, and the new one may run elsewhere.
type process struct {
	inc         uint64
	verified    string // the address at which the process last completed a handshake
	dialOut     Result // of this node's latest dial-back to the peer, since the link opened
	unreachable bool   // a direct dial failed, or reached another node, while a detour existed
	stalls      stalls
	addresses   addresses
}

// Facts are what the rest of the mesh knows about a peer and this node.
type Facts struct {
	Alive    bool // SWIM reports the peer as alive
	Live     bool // the verdict is alive or suspect
	Wanted   bool // this node wants a link to the peer
	Unlinked bool // that link is missing, and dials fail

	HasRelays  bool // the peer publishes relays
	LiveRelays bool // at least one of them is alive
	BehindNAT  bool // the peer says that it is normal that it cannot be dialed

	Partial     bool // this node uses gateways
	SelfRelayed bool // this node has relays, and it is normal that it cannot be dialed

	Link LinkFacts
}

// LinkFacts describe the link to a peer. They are zero if there is none.
type LinkFacts struct {
	Open     bool
	Direct   bool // this node opened the link by dialing the peer's address
	Detour   bool // the link was opened by a reverse dial or through a gateway
	Mismatch bool // the peer dialed from an IP address other than the one it advertises
	Tunnels  bool // the peer accepts packets on the link
	Age, RTT time.Duration
}

// SetProcess records the peer's current incarnation. The methods that take an incarnation
// ignore reports about any other, such as a late one from a connection to the old process.
func (p *Peer) SetProcess(inc uint64) {
	if inc != p.process.inc {
		p.process = process{inc: inc}
	}
}

// Verify records that the process inc has completed a handshake at addr.
func (p *Peer) Verify(inc uint64, addr string) {
	if inc == p.process.inc {
		p.process.verified = addr
	}
}

// Verified reports whether the current process has completed a handshake at addr.
func (p *Peer) Verified(addr string) bool { return p.process.verified == addr }

// SetDialOut records the result of a dial-back to the process inc.
func (p *Peer) SetDialOut(inc uint64, r Result) {
	if inc == p.process.inc {
		p.process.dialOut = r
	}
}

// DialOut returns the result of SetDialOut.
func (p *Peer) DialOut() Result { return p.process.dialOut }

// SetUnreachable records whether streams to the process inc should skip the direct dial, and
// reports whether that is a change.
func (p *Peer) SetUnreachable(inc uint64, unreachable bool) (changed bool) {
	if inc != p.process.inc || p.process.unreachable == unreachable {
		return false
	}
	p.process.unreachable = unreachable
	return true
}

// Expire discards what is outdated. It must be called periodically unless the record is idle.
func (p *Peer) Expire(now time.Time, f Facts) {
	p.process.stalls.expire(now, f.Link)
	if !f.Live {
		p.udp = udpMisses{}
	}
	if !f.Partial {
		p.Gateway = ""
	}
	// A node that uses gateways fails to dial many peers, which says nothing about them.
	if !f.Link.Open || f.Partial && p.process.dialOut == Missed {
		p.process.dialOut = Untested
	}
}

// Idle reports whether the record holds nothing that affects a route, impairs the path, or expires.
func (p *Peer) Idle() bool {
	tested := p.DialIn != Untested || p.process.dialOut != Untested
	detoured := p.Gateway != "" || p.process.unreachable
	impaired := p.udp.count > 0 || p.process.stalls != stalls{}
	elsewhere := p.Address() != "" || p.process.addresses.failed
	return !tested && !detoured && !impaired && !elsewhere
}

// Inbound is this node's conclusion from the dial-backs of its peers.
type Inbound struct {
	Undialable bool
	BehindNAT  bool // a peer that failed saw this node dial from another address than it advertises
}

// Update applies the current results: whether any peer that is dialable itself has reached this
// node, and whether any has missed it. Without a result, the conclusion stands.
func (i *Inbound) Update(reached, missed bool) {
	if reached || missed {
		i.Undialable, i.BehindNAT = missed, i.BehindNAT && missed
	}
}
