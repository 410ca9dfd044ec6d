package swim

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"net"
	"testing"
	"time"
)

// packetOf builds a memberlist packet from messages, with a CRC header if withCRC is
// set.
func packetOf(withCRC bool, messages ...string) []byte {
	b := []byte(messages[0])
	if len(messages) > 1 {
		b = []byte{compoundType, byte(len(messages))}
		for _, m := range messages {
			b = binary.BigEndian.AppendUint16(b, uint16(len(m)))
		}
		for _, m := range messages {
			b = append(b, m...)
		}
	}
	if withCRC {
		b = append(binary.BigEndian.AppendUint32([]byte{crcType}, crc32.ChecksumIEEE(b)), b...)
	}
	return b
}

func TestDedupFilter(t *testing.T) {
	const ping, alive, suspect, dead, user = "\x00ping", "\x04alive", "\x03suspect", "\x05dead", "\x08user"
	s := newDedupFilter()
	now := epoch
	for _, c := range []struct {
		what   string
		after  time.Duration
		packet []byte
		want   []byte
	}{
		{"first", 0, packetOf(true, alive), packetOf(true, alive)},
		{"again", 0, packetOf(true, alive), nil},
		{"again, without a checksum", 0, packetOf(false, alive), nil},
		{"a ping", 0, packetOf(true, ping), packetOf(true, ping)},
		{"a ping again", 0, packetOf(true, ping), packetOf(true, ping)},
		{"among others", 0, packetOf(true, ping, alive, dead), packetOf(false, ping, dead)},
		{"first and last", 0, packetOf(false, alive, suspect, user, dead), packetOf(false, suspect, user)},
		{"all known", 0, packetOf(true, user, suspect), nil},
		{"all new", 0, packetOf(true, "\x04b", "\x04c"), packetOf(true, "\x04b", "\x04c")},
		{"still filtered after one window", dedupWindow, packetOf(true, alive), nil},
		{"passes after two windows", dedupWindow, packetOf(true, alive), packetOf(true, alive)},
		{"then filtered again", 0, packetOf(true, alive), nil},
		{"much later", time.Hour, packetOf(true, alive), packetOf(true, alive)},
	} {
		now = now.Add(c.after)
		if got := s.filter(c.packet, now); !bytes.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.what, got, c.want)
		}
	}

	// Corrupt packets pass unchanged, so that memberlist reports them.
	damaged := packetOf(true, ping, alive)
	damaged[len(damaged)-len(alive)-1]++ // corrupt the ping
	for _, b := range [][]byte{damaged, {compoundType}, {compoundType, 9, 0}, {compoundType, 1, 0, 9, 4}, {compoundType, 1, 0, 0}} {
		if got := s.filter(b, now); !bytes.Equal(got, b) {
			t.Errorf("damaged: got %q, want %q", got, b)
		}
	}
	for i := range 3 * maxDedupEntries {
		s.checkAndAdd(binary.BigEndian.AppendUint32(nil, uint32(i)), now)
	}
	if len(s.current) > maxDedupEntries {
		t.Errorf("the filter holds %d entries, more than maxDedupEntries", len(s.current))
	}
}

// An update that was dropped because the queue was full is not treated as a duplicate
// when it arrives again.
func TestDroppedUpdateIsNotDeduplicated(t *testing.T) {
	a := newTestAgent(&fakeHost{})
	for range cap(a.packets) {
		a.packets <- nil
	}
	update := packetOf(true, "\x04alive")
	a.HandlePacket(update, &net.UDPAddr{}, epoch)
	<-a.packets
	a.HandlePacket(update, &net.UDPAddr{}, epoch)
	if dropped := a.Count.PacketsDropped.Load(); len(a.packets) != cap(a.packets) || dropped != 1 {
		t.Errorf("%d of %d packets, %d dropped", len(a.packets), cap(a.packets), dropped)
	}
}

// Packets are untrusted input. Filtering never makes a packet longer, and a second pass
// lets no more through than the first.
func FuzzPacket(f *testing.F) {
	f.Add(packetOf(true, "\x00ping", "\x04alive", "\x03suspect"))
	f.Add(encode(indirectPingType, indirectPing{SeqNo: 7, Target: []byte{10, 0, 0, 1}, Port: 7950, Node: "a"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) == 0 {
			return
		}
		host := &fakeHost{vouches: func(Address) bool { return true }}
		newTestAgent(host).HandleLinkPacket(b, &net.UDPAddr{})
		if len(host.sent) > 0 && firstMessage(b)[0] != indirectPingType {
			t.Errorf("sent the ack %+v", host.sent)
		}
		s := newDedupFilter()
		left := s.filter(b, epoch)
		if len(left) > len(b) {
			t.Errorf("%d bytes of %d", len(left), len(b))
		}
		if again := s.filter(b, epoch); len(again) > len(left) {
			t.Errorf("first % x, then % x", left, again)
		}
	})
}
