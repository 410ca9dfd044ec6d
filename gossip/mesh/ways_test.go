package mesh

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/trust"
)

// behindNAT makes a node advertise an address at which nobody answers. It dials out from another one.
func behindNAT(c *Config) { c.Advertise = "127.0.0.9" }

// Nodes that can only dial out are members like all others, and have links with everybody, also with each other. One that dies is found
// to have failed, and one that comes back is alive.
func TestHiddenMembers(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(t *testing.T) func(name string, inc uint64, edit func(*Config), seeds ...string) *node{
		"open": func(t *testing.T) func(string, uint64, func(*Config), ...string) *node { return newCluster(t).start },
		"secured": func(t *testing.T) func(string, uint64, func(*Config), ...string) *node {
			c := newAuthorized(t)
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
				meet(3*patience, a, b, h, i)
				h.until("relays", 3*patience, func() bool {
					return h.Stats().PacketsCarried > 0 && a.Stats().PacketsCarried > 0 && a.Stats().Relayed+b.Stats().Relayed > 0
				})
				i.kill()
				for _, n := range []*node{a, b, h} {
					n.sees(3*patience, StatusFailed, "i")
				}
				i = start("i", 15, behindNAT, a.Addr())
				meet(3*patience, a, b, h, i)
			})
		})
	}
}

func TestRelaysTag(t *testing.T) {
	want := []uint64{idOf("a"), idOf("b"), idOf("c")}
	for _, excused := range []bool{false, true} {
		if got, e := parseRelays(relaysTag([]string{"a", "b", "c"}, excused)); fmt.Sprint(got) != fmt.Sprint(want) || e != excused {
			t.Errorf("got %v, %v, want %v, %v", got, e, want, excused)
		}
	}
	for _, bad := range []string{"", ".", "!", "zzzzzzzzzzzzzzzzzzzz"} {
		if got, _ := parseRelays(bad); len(got) > 0 {
			t.Errorf("%q: got %v", bad, got)
		}
	}
}

// What is for a hidden member is passed on once, and lost where there is no link or no room. All of it is counted.
func TestPassedPackets(t *testing.T) {
	var count counters
	tr, err := newTransport(machineNetwork{}, "127.0.0.1:0", &count, time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Shutdown()
	pass := func(name string, packet ...byte) {
		tr.take(append(binary.BigEndian.AppendUint64([]byte{magicByte, packetPass}, idOf(name)), packet...), nil, time.Now())
	}
	l := newLink(nil, Member{}, Timings{})
	pass("h", pingMessage, 1) // before anybody is known to be hidden
	tr.ways.Store(&ways{links: map[uint64]*Link{idOf("h"): l}})
	pass("other", pingMessage, 1)
	pass("h", magicByte, packetPass, 1, 2, 3, 4, 5, 6, 7, 8, pingMessage)
	for range maxPosted + 5 {
		pass("h", pingMessage, 7)
	}
	if f := <-l.posted; f.kind != framePacket || !bytes.Equal(f.payload, []byte{pingMessage, 7}) {
		t.Errorf("passed on % x", f.payload)
	}
	if !l.post(frameGone, nil) {
		t.Error("a removal finds no room behind packets")
	}
	tr.carry(l, make([]byte, maxPacket+1))
	if carried, stranded := count.stats().PacketsCarried, count.stats().PacketsStranded; carried != maxPosted || stranded != 3+5+1 {
		t.Errorf("%d carried, %d lost", carried, stranded)
	}
}

// A token brings two streams together, whoever comes first, and who waited in vain leaves nothing.
func TestMeetings(t *testing.T) {
	m := newMeetings()
	a, b := net.Pipe()
	defer a.Close()
	defer b.Close()
	other, met := m.meet(1, a)
	if _, again := m.meet(1, b); met || !again || <-other != b {
		t.Error("two with one token did not meet")
	}
	other, _ = m.meet(2, a)
	if late := m.forget(2, other); late != nil || len(m.waiting) != 0 {
		t.Errorf("%v came, %d wait", late, len(m.waiting))
	}
	for i := range uint64(2 * maxCalls) {
		m.heed(i, 0)
	}
	if len(m.calls) != maxCalls {
		t.Errorf("%d calls wait", len(m.calls))
	}
	if i := (invitation{token: 3}); !m.begin(i) || m.begin(i) {
		t.Error("a call is answered twice")
	}
}
