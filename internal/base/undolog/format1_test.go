package undolog

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"os"
	"strings"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/crdt"
)

// writeFormat1 overwrites k0 with large values, and replaces the log with a file of format 1 that
// has these changes.
func (n *testNode) writeFormat1(changes int) {
	checked := func(b []byte) []byte {
		return append(binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, castagnoli)), b...)
	}
	db := must(bbolt.Open(n.log.dir()+format1Suffix, 0o600, &bbolt.Options{NoSync: true}))
	defer db.Close()
	n.put("k0", "first")
	old := format1State{Format: 1, Next: uint64(changes), Since: n.now, Reason: reasonBegan}
	must(0, db.Update(func(tx *bbolt.Tx) error {
		root := must(tx.CreateBucket([]byte("history")))
		for i := range old.Next {
			removed := n.Cells("k0")[0]
			n.put("k0", strings.Repeat("x", maxSegmentBytes/2))
			var e crdt.Encoder
			e.Reset(binary.BigEndian.AppendUint64(nil, uint64(n.now)))
			e.Int(n.now)
			e.Uint(0) // flags
			e.Int(0)  // delay
			e.Uint(1) // writer
			e.ArrayLen(1)
			e.Cell(removed)
			e.ArrayLen(1)
			e.Str("k0")
			e.Dot(n.Cells("k0")[0].Dot)
			must(0, must(root.CreateBucket(binary.BigEndian.AppendUint64(nil, i))).Put([]byte("records"), checked(e.Bytes())))
		}
		old.End = n.log.replica.fingerprint()
		return root.Put([]byte("state"), checked(must(json.Marshal(old))))
	}))
	must(0, os.RemoveAll(n.log.dir()))
}

// A migration needs room for a second copy. Without it, it keeps the newest changes that fit.
func TestMigrationLeavesRoomForWrites(t *testing.T) {
	for room, wantGap := range map[int64]bool{1 << 30: false, 3 * maxSegmentBytes: true} {
		n := newTestNode(t, 1)
		first := n.now + 1000
		n.writeFormat1(16)
		n.free = 0
		n.open()
		if n.files() != "" {
			t.Fatal("the migration has written to a full disk")
		}
		n.store.opts.Space = func() (int64, int64) { return minFree + room - n.log.bytes.Load(), n.size }
		if got, c := n.read(n.now - 1500); got != n.want(n.now-1500) || c.Gap != "" || n.log.bytes.Load() > room+maxSegmentBytes {
			t.Errorf("room for %d bytes: got %.20q and the gap %q in %d bytes", room, got, c.Gap, n.log.bytes.Load())
		}
		if got, c := n.read(first); c.Gap != "" != wantGap || !wantGap && got != "k0=first" {
			t.Errorf("room for %d bytes: at the start, got %.20q and the gap %q", room, got, c.Gap)
		}
	}
}

// A log that cannot be opened must not fill the queue that it shares with the others.
func TestUnreadableLogReleasesQueue(t *testing.T) {
	n := newTestNode(t, 1)
	n.writeFormat1(1)
	at := n.now
	n.free = 0
	n.open()
	for range 2 * maxStranded / maxSegmentBytes {
		n.put("k1", strings.Repeat("x", maxSegmentBytes))
		if n.store.flush(); n.store.queued.Load() > maxStranded {
			t.Fatalf("%d bytes are queued", n.store.queued.Load())
		}
	}
	n.free = n.size
	if _, c := n.read(at); !strings.Contains(c.Gap, "could not be opened") {
		t.Errorf("got the gap %q", c.Gap)
	}
}
