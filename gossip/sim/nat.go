package sim

import "github.com/meshkv/meshkv/gossip/overlay"

// relayCount is the number of relays that a node behind NAT keeps links to, as in
// package mesh.
const relayCount = 3

// relays returns the nodes that n keeps as relays, in addition to its topology
// neighbors. It returns nil unless n is behind NAT.
func (f *Fleet) relays(n *node) (ids []int32) {
	if !n.behindNAT {
		return nil
	}
	var open []string
	for _, m := range f.nodes {
		if !m.behindNAT && f.sees(n.id, m.id) {
			open = append(open, m.name)
		}
	}
	for _, name := range overlay.Relays(n.name, open, relayCount) {
		ids = append(ids, f.ids[name])
	}
	return ids
}

// connectedRelay returns a running relay to which n has a working link, or nil if there
// is none.
func (f *Fleet) connectedRelay(n *node) *node {
	for _, id := range f.relays(n) {
		if l := n.links[id]; l != nil && l.up && f.nodes[id].rep != nil {
			return f.nodes[id]
		}
	}
	return nil
}

// route reports whether a and b can connect. If both are behind NAT, it also returns
// the relay that would carry the connection.
func (f *Fleet) route(a, b *node) (relay *node, open bool) {
	if !a.behindNAT || !b.behindNAT {
		return nil, true
	}
	relay = f.connectedRelay(a)
	return relay, relay != nil && f.connectedRelay(b) != nil
}

// dropRelayedLinks breaks the links that n was relaying, after n's process has stopped.
func (f *Fleet) dropRelayedLinks(n *node, how End) {
	if f.cfg.Hidden == 0 {
		return
	}
	for _, a := range f.nodes {
		for _, id := range sortedKeys(a.links) {
			l := a.links[id]
			if l.relay != n || !l.up || l.ends[0] != a {
				continue
			}
			late := f.between(f.lan.Latency, f.lan.Latency+f.lan.Jitter)
			if how == Power {
				late = f.between(silenceMin, silenceMax)
			}
			for i := range l.ends {
				f.disconnectAfter(l, i, late, func() bool { return false })
			}
		}
	}
}
