package kernel

import (
	"net/netip"
	"reflect"
	"testing"
)

// The listing also has the port of another container.
func TestOnlyTheFirstMappingOfAPortCounts(t *testing.T) {
	const nat = `-A PREROUTING -m addrtype --dst-type LOCAL -j HOSTPORTS
-A A -p udp -m udp --dport 9000 -j DNAT --to-destination 10.48.0.2:5000
-A A -p tcp -m tcp --dport 9000 -j DNAT --to-destination 10.48.0.2:80
-A B -p udp -m udp --dport 9000 -j DNAT --to-destination 10.48.0.66:5000
-A B -p udp -m udp --dport 9001 -j DNAT --to-destination 10.48.0.67:5000
-A HOSTPORTS -p tcp -m tcp --dport 9000 -j A
-A HOSTPORTS -p udp -m udp --dport 53 -j A
-A HOSTPORTS -p udp -m multiport --dports 9000,9001 -j B
-A HOSTPORTS -p udp -m udp --dport 9000 -j A
`
	a, b := netip.MustParseAddr("10.48.0.2"), netip.MustParseAddr("10.48.0.66")
	want := publishedPorts{a: {{Protocol: "tcp", Number: 80}}, b: {{Protocol: "udp", Number: 5000}}}
	if got := mappedPorts(nat, []exit{{addr: a}, {addr: b}}); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
