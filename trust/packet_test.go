package trust

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// packetsOf returns the Packets of a new process that has the records in s.
func packetsOf(t testing.TB, s *Store) *Packets {
	t.Helper()
	p := &Packets{}
	if err := p.Rekey(s, today); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestPackets(t *testing.T) {
	a := newAuthority(t)
	s := NewStore(a.cert)
	if _, err := (&Packets{}).Seal(nil, []byte("ping")); !errors.Is(err, ErrNoPacketKey) {
		t.Errorf("Seal without a key: got %v, want ErrNoPacketKey", err)
	}
	if err := (&Packets{}).Rekey(s, today); !errors.Is(err, ErrNoPacketKey) {
		t.Errorf("Rekey with an empty store: got %v, want ErrNoPacketKey", err)
	}
	must(s.Merge(must(s.Change(a, Statement{About: AboutPackets}, today))))
	one, two := packetsOf(t, s), packetsOf(t, s)
	sealed := must(one.Seal([]byte("x"), []byte("ping")))[1:]
	if len(sealed) != len("ping")+PacketOverhead || PacketOverhead != 54 || bytes.Contains(sealed, []byte("ping")) {
		t.Errorf("sealed as %q", sealed)
	}
	for _, p := range []*Packets{two, one} {
		if got, err := p.Open([]byte("x"), sealed, today); err != nil || string(got) != "xping" {
			t.Errorf("got %q, %v", got, err)
		}
		if got, err := p.Open([]byte("x"), sealed, today); !errors.Is(err, ErrPacketAgain) || string(got) != "x" {
			t.Errorf("a second time: got %q, %v, want ErrPacketAgain", got, err)
		}
	}
	if bytes.Equal(one.header[:], two.header[:]) {
		t.Error("two processes use the same salt")
	}
	for i := range sealed {
		changed := slices.Clone(sealed)
		changed[i] ^= 1
		if got, err := two.Open(nil, changed, today); !errors.Is(err, ErrPacket) && !errors.Is(err, ErrPacketKey) {
			t.Errorf("byte %d changed: got %q, %v", i, got, err)
		}
	}
	if len(two.openers) != 1 {
		t.Errorf("forged packets created sender state: %d entries", len(two.openers))
	}

	// After 2³¹ packets, a process switches to a new key.
	before := one.header
	one.sealed = maxSealed
	sealed = must(one.Seal(nil, []byte("pong")))
	if got, err := two.Open(nil, sealed, today); err != nil || string(got) != "pong" || one.header == before {
		t.Errorf("got %q, %v", got, err)
	}
}

// TestReplayWindow compares the replay window with a model that remembers every
// sequence number.
func TestReplayWindow(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var o opener
		seen, latest := map[uint64]bool{}, uint64(0)
		for range rapid.IntRange(1, 60).Draw(t, "packets") {
			near := rapid.Uint64Range(0, 3*packetWindow).Draw(t, "near")
			number := latest + near - min(latest+near, 2*packetWindow)
			latest = max(latest, number)
			want := !seen[number] && latest-number < packetWindow
			if got := o.markSeen(number); got != want {
				t.Fatalf("packet %d after %d: got %v, want %v", number, latest, got, want)
			}
			seen[number] = true
		}
	})
}

func TestFullSenderTableKeepsActiveSenders(t *testing.T) {
	var p Packets
	p.openers = make(map[[packetHeader]byte]*opener)
	active := [packetHeader]byte{1}
	for i := range uint32(2 * maxOpeners) {
		var other [packetHeader]byte
		binary.BigEndian.PutUint32(other[1:], i)
		if !p.markSeen(active, nil, i) || !p.markSeen(other, nil, 0) {
			t.Fatalf("after %d senders, a new packet was rejected", i)
		}
		if p.markSeen(active, nil, i) {
			t.Fatalf("after %d senders, a replay was accepted", i)
		}
	}
	if len(p.openers) > maxOpeners {
		t.Errorf("the table has %d senders, want at most %d", len(p.openers), maxOpeners)
	}
}

func TestSenderTableGrowsWithCluster(t *testing.T) {
	const members = maxOpeners + 1
	p := Packets{openers: make(map[[packetHeader]byte]*opener)}
	p.SetMembers(members)
	for _, fresh := range []bool{true, false} {
		for i := range uint32(members) {
			var sender [packetHeader]byte
			binary.BigEndian.PutUint32(sender[:], i)
			if got := p.markSeen(sender, nil, 0); got != fresh {
				t.Fatalf("sender %d: accepted = %v, want %v", i, got, fresh)
			}
		}
	}
}

// Two nodes are revoked on different sides of a partition. After it heals, both sides
// derive the same key, which a revoked node does not have.
func TestRevokedNodeKnowsNoKey(t *testing.T) {
	a := newAuthority(t)
	one, two := NewStore(a.cert), NewStore(a.cert)
	first := must(one.Change(a, Statement{About: AboutPackets}, today))
	must(one.Merge(first))
	must(two.Merge(first))
	p, q, revoked := packetsOf(t, one), packetsOf(t, two), packetsOf(t, two)
	old := must(q.Seal(nil, []byte("old")))

	must(one.Merge(must(one.Revoke(a, AboutNode, "c", today))))
	must(two.Merge(must(two.Revoke(a, AboutNode, "d", today))))
	for side, s := range map[*Packets]*Store{p: one, q: two} {
		if err := side.Rekey(s, today); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := p.Open(nil, must(q.Seal(nil, []byte("x"))), today); !errors.Is(err, ErrPacketKey) {
		t.Errorf("across the partition: got %v, want ErrPacketKey", err)
	}
	must(one.Merge(two.Records()...))
	must(two.Merge(one.Records()...))
	for side, s := range map[*Packets]*Store{p: one, q: two} {
		if err := errors.Join(side.Rekey(s, today), side.Rekey(s, today.Add(time.Hour))); err != nil { // the second Rekey is a no-op
			t.Fatal(err)
		}
	}
	sealed := must(q.Seal(nil, []byte("new")))
	if got, err := p.Open(nil, sealed, today); err != nil || string(got) != "new" {
		t.Errorf("equal records yield different keys: %q, %v", got, err)
	}
	if _, err := revoked.Open(nil, sealed, today); !errors.Is(err, ErrPacketKey) {
		t.Errorf("a revoked node reads packets: %v", err)
	}
	if got, err := p.Open(nil, old, today.Add(oldKeyGracePeriod-1)); err != nil || string(got) != "old" {
		t.Errorf("previous key within 30 s: %q, %v", got, err)
	}
	if _, err := p.Open(nil, old, today.Add(oldKeyGracePeriod)); !errors.Is(err, ErrPacketKey) {
		t.Errorf("previous key after 30 s: got %v, want ErrPacketKey", err)
	}
}

func FuzzPacket(f *testing.F) {
	a := newAuthority(f)
	s := NewStore(a.cert)
	must(s.Merge(must(s.Change(a, Statement{About: AboutPackets}, today))))
	p := packetsOf(f, s)
	f.Add(must(p.Seal(nil, []byte("ping"))))
	f.Add([]byte{packetMagic, packetVersion})
	f.Fuzz(func(t *testing.T, sealed []byte) {
		got, err := p.Open(nil, sealed, today)
		if err == nil && len(got)+PacketOverhead != len(sealed) {
			t.Errorf("%d bytes from %d", len(got), len(sealed))
		}
	})
}

func BenchmarkPacket(b *testing.B) {
	a := newAuthority(b)
	s := NewStore(a.cert)
	must(s.Merge(must(s.Change(a, Statement{About: AboutPackets}, today))))
	p := packetsOf(b, s)
	packet, sealed, opened := make([]byte, 1350), []byte(nil), []byte(nil)
	for b.Loop() {
		sealed = must(p.Seal(sealed[:0], packet))
		opened = must(p.Open(opened[:0], sealed, today))
	}
}
