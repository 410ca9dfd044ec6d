//go:build linux && integration

package containers

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/containernet"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
)

// rounds is the number of measurements whose median a benchmark reports.
const rounds = 5

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }

// BenchmarkJoin measures the time from the start of "net run" on a new host until nine
// others route to it. Run it with -benchtime 1x.
func BenchmarkJoin(b *testing.B) {
	need(b)
	s := newSite(b)
	for i := range 10 {
		s.add(fmt.Sprint("h", i), containernet.CNI)
	}
	s.hosts[0].initNetwork()
	others, newcomer := s.hosts[:9], s.hosts[9]
	for _, h := range others {
		h.startDaemon()
	}
	var millis []float64
	for range rounds {
		awaitHealthy(b, others...)
		start := time.Now()
		newcomer.startDaemon()
		for _, h := range others {
			for t, _ := h.tables(); len(t.Routes) < len(others); t, _ = h.tables() {
				if time.Sleep(time.Millisecond); time.Since(start) > awaitTimeout {
					b.Fatalf("%s has no route to the new host", h.name)
				}
			}
		}
		millis = append(millis, time.Since(start).Seconds()*1000)
		newcomer.run("meshkv", "net", "leave")
	}
	b.ReportMetric(median(millis), "ms")
	b.ReportMetric(slices.Max(millis), "max-ms")
	b.ReportMetric(0, "ns/op")
}

// manualScript builds by hand what "net run" builds: a routed VXLAN, and masquerading for
// the outside. Its arguments are the numbers of this host and of the other one, and their
// underlay addresses.
const manualScript = `ip link add vx address 02:00:00:00:00:0$1 mtu 1450 type vxlan id 42 dstport 4789 local $3 nolearning udpcsum
ip addr add 10.43.$1.0/32 dev vx
ip link set vx up
ip route add 10.43.$2.0/24 via 10.43.$2.0 dev vx onlink
ip neigh add 10.43.$2.0 lladdr 02:00:00:00:00:0$2 dev vx nud permanent
bridge fdb add 02:00:00:00:00:0$2 dev vx dst $4
iptables -t nat -A POSTROUTING -s 10.43.$1.0/24 ! -d 10.43.0.0/16 -j MASQUERADE
echo 1 >/proc/sys/net/ipv4/ip_forward`

// manualWireGuardScript is manualScript for WireGuard, with the implementation that "net run"
// would choose, in a session of its own, since the scheduler may share the CPU by session. Each
// host's private key is derived from its number.
const manualWireGuardScript = `ip link add meshkv-wg type wireguard || { setsid meshkv net wireguard >/dev/null 2>&1 & }
until [ -n "$(wg show interfaces)" ]; do sleep 0.1; done
key() { printf '%016d%016d' $1 0 | base64; }
key $1 >/run/key
wg set $(wg show interfaces) private-key /run/key listen-port 51820 peer $(key $2 | wg pubkey) endpoint $4:51820 allowed-ips 10.43.$2.0/24
ip link set meshkv-wg mtu 1420 up
ip route add 10.43.$2.0/24 dev meshkv-wg
iptables -t nat -A POSTROUTING -s 10.43.$1.0/24 ! -d 10.43.0.0/16 -j MASQUERADE
echo 1 >/proc/sys/net/ipv4/ip_forward`

// BenchmarkThroughput alternates between TCP over "meshkv net" and over the same VXLAN
// made by hand. Run it with -benchtime 1x.
func BenchmarkThroughput(b *testing.B) { compareThroughput(b, (*host).initNetwork, manualScript) }

// BenchmarkWireGuard is BenchmarkThroughput for WireGuard.
func BenchmarkWireGuard(b *testing.B) {
	needPrograms(b, "wg")
	compareThroughput(b, (*host).useWireGuard, manualWireGuardScript)
}

func compareThroughput(b *testing.B, initNetwork func(*host), script string) {
	need(b)
	s := newSite(b)
	var ends [4]netlab.Namespace
	var addrs [4]netip.Addr
	for i := range ends {
		s.add(fmt.Sprint("h", i), containernet.CNI)
	}
	initNetwork(s.hosts[0])
	for i, h := range s.hosts {
		bridge := netip.AddrFrom4([4]byte{10, 43, byte(i), 1})
		if i < 2 {
			h.startDaemon()
			bridge = h.record().Gateway()
		} else {
			h.run("sh", "-ec", script, "sh", fmt.Sprint(i), fmt.Sprint(i^1), h.addr.String(), s.hosts[i^1].addr.String())
		}
		ends[i], addrs[i] = h.plugEndpoint(bridge)
	}
	awaitHealthy(b, s.hosts[:2]...)

	var ours, manual []float64
	for range rounds {
		ours, manual = append(ours, gigabits(b, ends[0], ends[1], addrs[1])), append(manual, gigabits(b, ends[2], ends[3], addrs[3]))
	}
	b.Logf("Gbit/s: meshkv %.2f, by hand %.2f", ours, manual)
	b.ReportMetric(median(ours), "Gbit/s")
	b.ReportMetric(median(manual), "manual-Gbit/s")
	b.ReportMetric(0, "ns/op")
}

// gigabits measures the throughput of one TCP connection.
func gigabits(b *testing.B, from, to netlab.Namespace, addr netip.Addr) float64 {
	duration := 3 * time.Second
	if testing.Short() {
		duration = 100 * time.Millisecond
	}
	client, server := connect(b, from, to, addr)
	go func() {
		client.SetDeadline(time.Now().Add(duration))
		for buf, err := make([]byte, 128<<10), error(nil); err == nil; {
			_, err = client.Write(buf)
		}
		client.Close()
	}()
	start := time.Now()
	n, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{server}, make([]byte, 128<<10)) // the wrappers make it use the buffer
	must(b, err)
	return float64(n) * 8 / 1e9 / time.Since(start).Seconds()
}
