package paths

// A Kind is a way to reach a peer.
type Kind uint8

// The kinds of paths.
const (
	Direct      Kind = iota // UDP or TCP to the peer's address
	Link                    // a packet travels over the link to the peer
	Relay                   // a packet goes to one of the peer's relays, which has a link to it
	ReverseDial             // the peer is asked to open the stream
	Gateway                 // one of this node's gateways passes on the packet or stream
)

// A Route holds the detours that are available to one peer, and needed. It is a value, so
// senders can use it without a lock. The zero Route is for a peer that needs none.
type Route struct {
	Gateway string // see [Peer.Gateway]

	link, relays bool
	undialable   bool
	skipDirect   bool
}

// Route returns the route to the peer.
func (p *Peer) Route(f Facts) Route {
	direct := Route{Gateway: p.Gateway}
	r := Route{Gateway: p.Gateway, relays: f.LiveRelays, undialable: f.HasRelays, skipDirect: p.process.unreachable}
	if l := f.Link; l.Open {
		missed := p.process.dialOut == Missed
		r.link, r.skipDirect = l.Tunnels, r.skipDirect || missed
		r.undialable = (r.undialable || missed) && !l.Direct
		dialable := !r.undialable && (!l.Mismatch || p.process.dialOut == Reached)
		bothWays := dialable && !l.Detour && p.DialIn != Missed
		if bothWays && !f.Partial {
			return direct
		}
	}
	needsGateway := f.Partial && p.process.unreachable
	if !r.link && !r.relays && !needsGateway {
		return direct
	}
	return r
}

// Indirect reports whether the direct path is known to fail in at least one direction, and a
// detour exists.
func (r Route) Indirect() bool { return r != Route{Gateway: r.Gateway} }

// ForPacket chooses the path of a packet. The argument is true if a gateway may be used.
func (r Route) ForPacket(gateway bool) Kind {
	switch {
	case r.link:
		return Link
	case gateway:
		return Gateway
	case r.relays:
		return Relay
	}
	return Direct
}

// ForStream chooses the path of a stream. The arguments say which detours may be used.
func (r Route) ForStream(reverse, gateway bool) Kind {
	switch {
	case reverse && r.undialable:
		return ReverseDial
	case gateway:
		return Gateway
	}
	return Direct
}

// TriesDirect reports whether a brief direct dial precedes the detour of a stream. Such a dial
// works from inside the peer's network.
func (r Route) TriesDirect() bool { return !r.skipDirect }
