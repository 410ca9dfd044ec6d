package swim

import "net"

// When a direct ping times out, memberlist asks other members to ping the target (an indirect
// ping), and tries TCP itself. This file adds the evidence of the links to that exchange. A
// process that has exited is not vouched for, because its links are closed.

// pingTimedOut is memberlist's DisableTcpPingsForNode hook, called after a UDP ping times
// out. It returns true if recent traffic on the member's link makes the TCP ping unnecessary.
func (a *Agent) pingTimedOut(name string) (skipTCP bool) {
	if a.host.Vouches(Address{Name: name}) {
		a.host.Pinged(name, VouchedFor)
		return true
	}
	a.host.Pinged(name, TimedOut)
	return false
}

// parseIndirectPing returns the indirect ping with which packet b starts, if any.
func parseIndirectPing(b []byte) (p indirectPing, ok bool) {
	b = firstMessage(b)
	ok = b[0] == indirectPingType && decode(b, &p)
	return p, ok
}

// vouch returns an ack on behalf of the target of p, or nil if the Host does not vouch for it.
func (a *Agent) vouch(p indirectPing) []byte {
	if !a.host.Vouches(Address{p.Node, addrPort(p.Target, p.Port).String()}) {
		return nil
	}
	a.Count.PingsVouched.Add(1)
	return encode(ackType, ack{SeqNo: p.SeqNo})
}

// vouchToPeer answers an indirect ping in the received packet b on the target's behalf, if
// the Host vouches for it. memberlist still performs the indirect ping.
func (a *Agent) vouchToPeer(b []byte, from net.Addr) {
	p, ok := parseIndirectPing(b)
	if !ok {
		return
	}
	if answer := a.vouch(p); answer != nil {
		to := Address{p.SourceNode, from.String()}
		if len(p.SourceAddr) > 0 && p.SourcePort > 0 { // prefer the address in the request: the packet may have been relayed
			to.Addr = addrPort(p.SourceAddr, p.SourcePort).String()
		}
		_ = a.host.Send(answer, to) // best effort, like any datagram
	}
}

// assistProbe handles the indirect ping in the outgoing packet b, and reports whether it has
// answered the ping itself.
func (a *Agent) assistProbe(b []byte) (answered bool) {
	p, ok := parseIndirectPing(b)
	if !ok {
		return false
	}
	if answer := a.vouch(p); answer != nil {
		return a.inject(answer)
	}
	a.askOverLink(b, p)
	return false
}

// askOverLink sends a copy of packet b, which holds p, to one linked peer, once per probe.
// memberlist picks its intermediaries at random, so a badly connected node may reach none of
// them. With the copy, a probe fails only if a peer that this node does reach gets no ack either.
func (a *Agent) askOverLink(b []byte, p indirectPing) {
	if a.lastIndirectPing.Swap(p.SeqNo) != p.SeqNo {
		a.host.SendToAnyPeer(b, p.Node)
	}
}
