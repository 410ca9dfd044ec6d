package swim

import (
	"bytes"
	"errors"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/serf/serf"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/testutil/gosource"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// These tests run the real serf and memberlist. Each checks something that this package
// assumes, and that the libraries do not promise.

// A testNode is a running Agent on a simulated network.
type testNode struct {
	*Agent
	*fakeHost
	addr  netip.AddrPort
	floor uint32 // the process's first SWIM incarnation is above this
}

// withTrio runs test on three nodes that have joined each other.
func withTrio(t *testing.T, test func(t *testing.T, network *testnet.Network, a, b, c testNode)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // a bubble starts at swimEpoch
		t.Cleanup(func() { time.Sleep(time.Minute) })                       // memberlist does not wait for its goroutines
		network := testnet.New(1)
		a, b, c := startNode(t, network.Host("a")), startNode(t, network.Host("b")), startNode(t, network.Host("c"))
		b.Join(Address{Addr: a.addr.String()})
		c.Join(Address{"a", a.addr.String()})
		time.Sleep(10 * time.Second)
		test(t, network, a, b, c)
	})
}

func startNode(t *testing.T, host *testnet.Host) testNode {
	addr := host.Addr(7950)
	tcp, tcpErr := host.ListenTCP(addr)
	udp, udpErr := host.ListenUDP(addr)
	if err := errors.Join(tcpErr, udpErr); err != nil {
		t.Fatal(err)
	}
	h, inc := &fakeHost{network: host, udp: udp}, uint64(crdt.NewInc(time.Now().UnixMilli(), 1))
	n := testNode{newTestAgent(h), h, netip.MustParseAddrPort(addr), swimFloor(inc)}
	n.SetTags(map[string]string{"zone": host.Name()})
	if err := n.Start(t.Context(), n.addr, inc, nil); err != nil {
		t.Fatal(err)
	}
	go func() {
		buf := make([]byte, 2000)
		for size, from, err := udp.ReadFrom(buf); err == nil; size, from, err = udp.ReadFrom(buf) {
			n.HandlePacket(buf[:size], from, time.Now())
		}
	}()
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			var first [1]byte
			conn.Read(first[:])
			h.locked(func() { h.streams = append(h.streams, first[0]) })
			go n.HandleStream(t.Context(), conn, first[0])
		}
	}()
	t.Cleanup(func() {
		n.Stop(true)
		host.Kill()
	})
	return n
}

func (n testNode) sees(name string) (r reported) {
	n.locked(func() { r = n.members[name] })
	return r
}

func (n testNode) lastPing(e PingEvent) (name string) {
	n.locked(func() { name = n.pings[e] })
	return name
}

// sentMessages returns the messages of one type that n has sent, decoded as T. It checks the
// framing of all packets.
func sentMessages[T any](t *testing.T, n testNode, kind byte) (all []T) {
	t.Helper()
	n.locked(func() {
		for _, s := range n.sent {
			wellFormed := eachMessage(s.packet, func(message []byte) {
				var v T
				if message[0] == kind && decode(message, &v) {
					all = append(all, v)
				}
			})
			if !wellFormed || isCorrupt(s.packet) || !IsTraffic(s.packet[0]) {
				t.Errorf("cannot parse the packet % x", s.packet)
			}
		}
	})
	return all
}

func TestLibraryFraming(t *testing.T) {
	withTrio(t, func(t *testing.T, _ *testnet.Network, a, b, _ testNode) {
		for i := range 20 { // keep an update pending, so that a ping carries it
			b.SetTags(map[string]string{"zone": strconv.Itoa(i)})
			time.Sleep(300 * time.Millisecond)
		}
		for name, kind := range map[string]byte{"ping": pingType, "ack": ackType} {
			if len(sentMessages[ack](t, b, kind)) == 0 {
				t.Errorf("no %s was sent", name)
			}
		}
		b.locked(func() {
			if !slices.ContainsFunc(b.sent, func(s sentPacket) bool { return s.packet[0] == crcType }) {
				t.Error("no packet has a checksum")
			}
			piggybacked := func(s sentPacket) bool { return hasPiggyback(s.packet) && firstMessage(s.packet)[0] <= ackType }
			if !slices.ContainsFunc(b.sent, piggybacked) {
				t.Error("no packet has a ping or an ack, and then updates")
			}
			if !slices.Contains(b.fakeHost.flooded, "") {
				t.Error("serf's join was not recognized as an update")
			}
		})
		a.locked(func() {
			if want := []byte{pushPullType, pushPullType}; !bytes.Equal(a.fakeHost.streams, want) {
				t.Errorf("the streams of two joins start with %v, want %v", a.fakeHost.streams, want)
			}
		})
	})
}

func TestLibraryTags(t *testing.T) {
	withTrio(t, func(t *testing.T, _ *testnet.Network, a, b, _ testNode) {
		tags := map[string]string{"zone": strings.Repeat("z", MaxTagsSize-10)}
		b.SetTags(tags)
		time.Sleep(5 * time.Second)
		if got := a.sees("b"); TagsSize(tags) != MaxTagsSize || !maps.Equal(got.Tags, tags) || got.Addr != b.addr {
			t.Errorf("after tags of %d bytes were set, serf reports %+v", TagsSize(tags), got)
		}
	})
}

// An injected alive message raises the SWIM incarnation, and a merged state raises serf's clock.
func TestLibraryCountersStartAtFloor(t *testing.T) {
	withTrio(t, func(t *testing.T, _ *testnet.Network, _, b, _ testNode) {
		raised := func(m alive) bool { return m.Node == "b" && m.Incarnation > b.floor }
		if sent := sentMessages[alive](t, b, aliveType); !slices.ContainsFunc(sent, raised) {
			t.Errorf("no alive message has an incarnation above %d: %+v", b.floor, sent)
		}
		if clock, _ := strconv.ParseUint(b.instance().serfAPI.(*serf.Serf).Stats()["member_time"], 10, 64); clock < uint64(b.floor) {
			t.Errorf("serf's clock is %d, want at least %d", clock, b.floor)
		}
	})
}

func TestLibraryDetectsCrash(t *testing.T) {
	withTrio(t, func(t *testing.T, network *testnet.Network, a, b, c testNode) {
		network.Isolate("c")
		time.Sleep(15 * time.Second)
		if a.Count.Suspicions.Load()+b.Count.Suspicions.Load() == 0 {
			t.Error("no suspicion was recognized in the log")
		}
		for _, kind := range []byte{suspectType, deadType} {
			sent := append(sentMessages[accusation](t, a, kind), sentMessages[accusation](t, b, kind)...)
			if len(sent) == 0 || sent[0].Node != "c" || sent[0].From == "" || sent[0].Incarnation < c.floor {
				t.Errorf("messages of type %d: %+v", kind, sent)
			}
		}
		asked := sentMessages[indirectPing](t, a, indirectPingType)
		if len(asked) == 0 {
			t.Fatal("no indirect ping was sent")
		}
		p := asked[0]
		if (Address{p.Node, addrPort(p.Target, p.Port).String()}) != (Address{"c", c.addr.String()}) || p.SourceNode != "a" || addrPort(p.SourceAddr, p.SourcePort) != a.addr {
			t.Errorf("indirect ping: %+v", p)
		}
		if a.lastPing(TimedOut) != "c" || a.lastPing(AckedOverUDP) != "b" || a.sees("c").status != liveness.Failed {
			t.Errorf("timed out: %q, acked: %q, member: %+v", a.lastPing(TimedOut), a.lastPing(AckedOverUDP), a.sees("c"))
		}
	})
}

// memberlist suspects no member if an ack is injected, or if sending the ping returns errOverloaded.
func TestLibraryProbeCanBeOverruled(t *testing.T) {
	for name, overrule := range map[string]func(*fakeHost){
		"ack":   func(h *fakeHost) { h.vouches = func(Address) bool { return true } },
		"error": func(h *fakeHost) { h.local.Starved = true },
	} {
		withTrio(t, func(t *testing.T, network *testnet.Network, a, _, _ testNode) {
			a.locked(func() { overrule(a.fakeHost) })
			network.Isolate("a")
			time.Sleep(time.Minute)
			if n := a.Count.Suspicions.Load(); n > 0 || a.sees("b").status != liveness.Alive {
				t.Errorf("%s: %d suspicions, and b is %+v", name, n, a.sees("b"))
			}
		})
	}
}

func TestLibraryRefutesAccusations(t *testing.T) {
	for name, accuse := range map[string]func(a, b testNode){
		"injected suspicion": func(a, _ testNode) { a.SuspectPredecessor("b", uint64(crdt.NewInc(time.Now().UnixMilli(), 1))) },
		"demoted death": func(a, b testNode) {
			report := encode(deadType, accusation{Incarnation: b.floor + 9, Node: "b", From: "c"})
			a.HandlePacket(packetOf(true, string(report)), &net.UDPAddr{}, time.Now())
		},
	} {
		withTrio(t, func(t *testing.T, _ *testnet.Network, a, b, _ testNode) {
			before := b.Count.Refutations.Load()
			accuse(a, b)
			synctest.Wait()
			status := a.sees("b").status
			time.Sleep(3 * time.Second)
			if status != liveness.Alive || b.Count.Refutations.Load() == before {
				t.Errorf("%s: status %d, %d refutations", name, status, b.Count.Refutations.Load()-before)
			}
		})
	}
}

// A member that leaves reports itself as dead, which must not be demoted.
func TestLibraryLeave(t *testing.T) {
	withTrio(t, func(t *testing.T, _ *testnet.Network, a, b, _ testNode) {
		done, err := b.Leave(a.addr.String, func() {})
		if err != nil || <-done != nil {
			t.Fatal("the leave failed: ", err)
		}
		sent := sentMessages[accusation](t, b, deadType)
		if len(sent) == 0 || sent[0].From != sent[0].Node || a.sees("b").status != liveness.Left {
			t.Errorf("sent %+v; the peer reports %+v", sent, a.sees("b"))
		}
	})
}

func TestLibraryLogsTCPOnlyAck(t *testing.T) {
	withTrio(t, func(t *testing.T, network *testnet.Network, a, _, _ testNode) {
		network.Block(testnet.Route{To: "b", Traffic: testnet.Packets})
		time.Sleep(5 * time.Second)
		if got := a.lastPing(AckedOverTCP); got != "b" {
			t.Errorf("acked only over TCP: %q", got)
		}
	})
}

// The log lines that this package matches are still in the libraries' source. Some, such as
// that of a full queue, cannot be provoked reliably.
func TestLibraryLogLines(t *testing.T) {
	dirs := gosource.List(t, "-f", "{{.Dir}}", "github.com/hashicorp/memberlist", "github.com/hashicorp/serf/serf")
	var source []byte
	for dir := range strings.Lines(string(dirs)) {
		files, _ := filepath.Glob(filepath.Join(strings.TrimSpace(dir), "*.go"))
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			source = append(source, text...)
		}
	}
	for _, prefix := range append(routine[:], queueFull, suspicion, refutation) {
		if !bytes.Contains(source, []byte("] "+prefix)) {
			t.Errorf("no log line starts with %q", prefix)
		}
	}
}
