package mesh

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/trust"
)

// behindNAT makes a node advertise an unreachable address, which differs from the one
// it dials from.
func behindNAT(c *Config) { c.Advertise = "127.0.0.9" }

// Undialable nodes are full members and have links to all others, including each other.
// Their failures and restarts are detected.
func TestUndialableMembers(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(t *testing.T) func(name string, inc uint64, edit func(*Config), seeds ...string) *node{
		"open": func(t *testing.T) func(string, uint64, func(*Config), ...string) *node { return newCluster(t).start },
		"secured": func(t *testing.T) func(string, uint64, func(*Config), ...string) *node {
			c := newSecuredCluster(t)
			return func(name string, inc uint64, edit func(*Config), seeds ...string) *node {
				return c.run(trust.Member, name, inc, edit, seeds...)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				start := begin(t)
				a := start("a", 11, nil)
				b := start("b", 12, nil, a.Addr())
				h := start("h", 13, behindNAT, a.Addr())
				i := start("i", 14, behindNAT, a.Addr())
				waitFullMesh(3*waitTimeout, a, b, h, i)
				h.until("relays", 3*waitTimeout, func() bool {
					return h.Stats().PacketsCarried > 0 && a.Stats().PacketsCarried > 0 && a.Stats().Relayed+b.Stats().Relayed > 0
				})
				i.kill()
				for _, n := range []*node{a, b, h} {
					n.sees(3*waitTimeout, StatusFailed, "i")
				}
				i = start("i", 15, behindNAT, a.Addr())
				waitFullMesh(3*waitTimeout, a, b, h, i)
			})
		})
	}
}

// Links through an MTU black hole reopen at once after each stall. A node behind NAT must
// still replace such relays, even if only one member works.
func TestStallingRelaysAreReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(relays.Max+1, nil)
		h := c.start("h", incNow(9), behindNAT, nodes[0].Addr())
		via := func() []string {
			m, _ := nodes[0].Member("h")
			return m.Via
		}
		waitFullMesh(3*waitTimeout, append(nodes, h)...)
		time.Sleep(waitTimeout)
		stalling := via()
		for _, name := range stalling {
			c.net.SetMTU(testnet.Route{From: "h", To: name}, 1300)
		}
		for second := range 60 {
			h.update(func() {
				for _, l := range h.links {
					l.WriteFrame(make([]byte, 2000))
				}
			})
			time.Sleep(time.Second)
			if got := via(); second >= 10 && (len(got) != 1 || slices.Contains(stalling, got[0])) {
				t.Fatalf("after %d s, the relays are %v; links to %v stall", second, got, stalling)
			}
		}
		c.net.Heal()
		h.until("all relays are used again", 2*waitTimeout, func() bool { return slices.Equal(via(), stalling) })
	})
}

// A packet for an undialable member is forwarded only once, and is dropped if there is
// no link or the queue is full. Each case is counted.
func TestForwardedPackets(t *testing.T) {
	var count counters
	tr, err := newTransport(systemNetwork{}, "127.0.0.1:0", &count, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Shutdown()
	pass := func(name string, packet ...byte) {
		tr.handleOwnPacket(append(binary.BigEndian.AppendUint64([]byte{magicByte, packetForward}, relays.ID(name)), packet...))
	}
	l := newLink(nil, Member{}, Timings{})
	pass("h", pingMessage, 1) // there is no route table yet
	tr.routes.Store(&routeTable{links: map[uint64]*Link{relays.ID("h"): l}})
	pass("other", pingMessage, 1)
	pass("h", magicByte, packetForward, 1, 2, 3, 4, 5, 6, 7, 8, pingMessage)
	for range maxQueuedPackets + 5 {
		pass("h", pingMessage, 7)
	}
	if f := <-l.queue; f.kind != framePacket || !bytes.Equal(f.payload, []byte{pingMessage, 7}) {
		t.Errorf("forwarded % x", f.payload)
	}
	if !l.enqueue(frameRemoved, nil) {
		t.Error("queued packets left no slot for a removal frame")
	}
	tr.tunnel(l, make([]byte, maxPacket+1))
	if carried, stranded := count.stats().PacketsCarried, count.stats().PacketsStranded; carried != maxQueuedPackets || stranded != 3+5+1 {
		t.Errorf("%d packets tunneled, %d dropped", carried, stranded)
	}
}
