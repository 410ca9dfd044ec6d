package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

// linkDistant links m to a peer in another region.
func linkDistant(now time.Time, m, peer *Replicator) {
	linkUp(now, m, peer)
	m.SetRTT(peer.cfg.Self, 150*time.Millisecond)
	peer.SetRTT(m.cfg.Self, 150*time.Millisecond)
}

// A new replica whose first links go to distant peers copies a large keyspace only once:
// from a peer in its own zone if one links soon, and otherwise from one distant peer. That
// also holds if a write has already reached the replica.
func TestBulkCopyAvoidsDistantPeers(t *testing.T) {
	for name, test := range map[string]struct{ near, written bool }{
		"empty, with a near peer":     {true, false},
		"not empty, with a near peer": {true, true},
		"not empty, alone":            {false, true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newReplicator("m", 50, Limits{})
			full := copies(t, bulkCells+10, "a", "z", "near") // "a" initiates its rounds with m, and "z" does not
			all := append(full[:3:3], m)
			if test.written {
				mustPut(t, m, start, "early")
			}
			linkDistant(start, m, full[0])
			linkDistant(start, m, full[1])
			now := runTicks(t, start, 1500*time.Millisecond, all...)
			if n := m.Stats().SessionBytesReceived; n > 10<<10 {
				t.Fatalf("%d bytes were copied before a near peer could link", n)
			}
			if test.near {
				linkUp(now, m, full[2])
				m.SetNear("near", true)
			}
			runTicks(t, now, 4*time.Second, all...)
			if n := m.Stats().Cells; n < bulkCells {
				t.Fatalf("the replica has %d cells", n)
			}
			var sources []PeerID
			for _, r := range full {
				if r.Stats().SessionBytesSent > 50<<10 {
					sources = append(sources, r.cfg.Self)
				}
			}
			if len(sources) != 1 || (sources[0] == "near") != test.near {
				t.Errorf("the cells came from %q", sources)
			}
		})
	}
}

// A round sends more before it waits for an acknowledgement if the peer is far away.
func TestRoundWindowFollowsRoundTrip(t *testing.T) {
	unacknowledged := func(rtt time.Duration) (bytes int64) {
		m, source := newReplicator("m", 50, Limits{}), newReplicator("z", 51, Limits{})
		for i := range 400 {
			if _, err := source.Put(start, crdt.Write{Key: fmt.Sprint("key", i), Kind: crdt.KindRegister, Value: make([]byte, 10<<10), HLC: crdt.HLCAt(start.UnixMilli())}); err != nil {
				t.Fatal(err)
			}
		}
		linkUp(start, m, source)
		source.SetRTT("m", rtt)
		for i := 0; i < 10 && m.Stats().Cells == 0; i++ {
			for carry(t, start, m, source, 64<<10) {
			}
			for carry(t, start, source, m, 64<<10) {
			}
		}
		return source.Stats().SessionBytesSent
	}
	if near, far := unacknowledged(time.Millisecond), unacknowledged(2*windowStep); near>>20 != 1 || far>>20 != 3 {
		t.Errorf("sent %d bytes to a near peer and %d to a far one, want 1 MiB and 3 MiB", near, far)
	}
}
