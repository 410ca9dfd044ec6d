package kernel

import (
	"net"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestOnlyUnicastFlowsHavePeers(t *testing.T) {
	for destination, want := range map[string]int{"224.0.0.22": 0, "255.255.255.255": 0, "192.0.2.1": 2} {
		from, to, got := net.ParseIP("10.64.0.193"), net.ParseIP(destination), 0
		v := peerScanner{visit: func(net.IP, bool, bool) { got++ }}
		v.flow(&netlink.ConntrackFlow{Forward: netlink.IPTuple{SrcIP: from, DstIP: to}, Reverse: netlink.IPTuple{SrcIP: to, DstIP: from}}, false)
		if got != want {
			t.Errorf("a flow to %s has %d peers, want %d", destination, got, want)
		}
	}
}
