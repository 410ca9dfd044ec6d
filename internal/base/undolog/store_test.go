package undolog

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// files returns the concatenated files of the node.
func (n *testNode) files() (text string) {
	for _, path := range must(filepath.Glob(filepath.Join(n.dir, "*", "*"))) {
		text += string(must(os.ReadFile(path)))
	}
	return text
}

// edit changes a file of the log while the node is down.
func (n *testNode) edit(name string, change func(string) string) {
	path := n.log.path(name)
	if err := os.WriteFile(path, []byte(change(string(must(os.ReadFile(path))))), 0o600); err != nil {
		n.t.Fatal(err)
	}
	n.open()
}

// fillSegment writes a segment's worth of values to key.
func (n *testNode) fillSegment(key string) {
	for range 2 {
		n.put(key, strings.Repeat("x", int(n.store.segmentBytes.Load())))
	}
	n.put(key, "")
	n.store.flush()
}

// steps describes the steps of a key since at, newest first, by the values that they replaced.
func (n *testNode) steps(key string, at int64) (steps []string) {
	_, _, err := n.log.Keys(n.t.Context(), Query{AtMs: at, Prefix: key, Exact: true}, key, true, n, func(t *Timeline) (bool, error) {
		for s, ok := t.Back(); ok; s, ok = t.Back() {
			if s.Unrecorded {
				steps = append(steps, "?")
			} else {
				steps = append(steps, textOf(s.Removed))
			}
		}
		return true, nil
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return steps
}

// A fault costs only the changes that it affects, and the log reports it until it is out of reach.
func TestGaps(t *testing.T) {
	lost := func(n *testNode) { n.put("k1", "lost") }
	for name, c := range map[string]struct {
		fault func(n *testNode)
		want  string
	}{
		"restart":             {func(n *testNode) { n.open() }, ""},
		"low disk, no writes": {func(n *testNode) { n.free = 0; n.store.trim(true); n.free = n.size }, ""},
		"clock briefly ahead": {func(n *testNode) { n.store.trim(true); n.now += 1e8; n.store.trim(true); n.now -= 1e8 }, ""},
		"restart, clock ahead": {func(n *testNode) {
			os.Chtimes(n.log.dir(), time.Time{}, time.UnixMilli(n.now))
			n.now += 1e8
			n.open()
			n.store.trim(true)
			n.now -= 1e8
		}, ""},
		"torn frame at the end": {func(n *testNode) { n.edit(n.log.last().name(), func(b string) string { return b + b[:11] }) }, ""},
		"power cut":             {func(n *testNode) { lost(n); n.open() }, "lost power"},
		"power cut after a put and its delete": {func(n *testNode) {
			lost(n)
			n.replica.Delete("k1", 0)
			n.record(false)
			n.open()
		}, "lost power"},
		"low disk":  {func(n *testNode) { n.free = 0; lost(n); n.store.flush(); n.store.trim(true); n.free = n.size }, "nearly full"},
		"slow disk": {func(n *testNode) { n.store.queued.Add(maxQueued); lost(n); n.store.queued.Add(-maxQueued) }, "too slow"},
		"failed write": {func(n *testNode) {
			os.Rename(n.log.dir(), n.log.dir()+"x")
			lost(n)
			n.store.flush()
			os.Rename(n.log.dir()+"x", n.log.dir())
		}, "write to its file failed"},
		"flipped bit": {func(n *testNode) {
			for _, value := range []string{"victim", "", ""} {
				n.put("k1", value)
				n.store.flush()
			}
			n.edit(n.log.last().name(), func(b string) string { return strings.ReplaceAll(b, "victim", "vicdim") })
		}, "damaged"},
		"truncated segment": {func(n *testNode) {
			size := n.log.last().size
			n.fillSegment("k1")
			n.edit(n.log.segments[0].name(), func(b string) string { return b[:size] })
		}, "damaged"},
		"missing segment": {func(n *testNode) {
			n.fillSegment("k1")
			os.Remove(n.log.path(n.log.segments[1].name()))
			n.open()
		}, "damaged"},
		"damaged state": {func(n *testNode) { n.edit(stateFile, func(string) string { return "" }) }, "damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t, 1)
			n.put("k0", "old")
			before := n.now
			n.put("k0", "new")
			n.store.flush()
			c.fault(n)
			n.put("k2", "later")
			after := n.now
			n.put("k2", "last")
			for range 2 {
				if got, coverage := n.read(before); c.want == "" && (got != "k0=old" || coverage.Gap != "") || !strings.Contains(coverage.Gap, c.want) {
					t.Errorf("got %.40q and the gap %q, want a gap with %q", got, coverage.Gap, c.want)
				}
				if got := n.steps("k0", before); !slices.Equal(got, []string{"k0=old"}) {
					t.Errorf("before the gap: got the steps %q", got)
				}
				if got, coverage := n.read(after); got != n.want(after) || coverage.Gap != "" {
					t.Errorf("after the gap: got %.40q, %+v", got, coverage)
				}
				if queued := n.store.queued.Load(); queued != 0 {
					t.Errorf("%d bytes still count as queued", queued)
				}
				n.open()
			}
		})
	}
}

// A key that has changed within a gap must not pass for one that still has an earlier version.
func TestChangeWithinGap(t *testing.T) {
	n := newTestNode(t, 1)
	for _, key := range []string{"k0", "k1", "k2"} {
		n.put(key, "good")
	}
	at := n.now
	n.put("k1", "bad")
	n.put("k2", "bad")
	n.replica.Delete("k0", 0)
	n.record(false)
	n.store.flush()
	n.put("k0", "unrecorded")
	n.replica.Delete("k1", 0)
	n.record(false)
	n.open()
	for key, want := range map[string][]string{"k0": {"?", "k0=good"}, "k1": {"?", "k1=good"}, "k2": {"k2=good"}} {
		if got := n.steps(key, at); !slices.Equal(got, want) {
			t.Errorf("%s: got the steps %q, want %q", key, got, want)
		}
	}
}

// Evicting the last records stores the replica's fingerprint, which then no longer reveals a gap.
func TestGapSurvivesEviction(t *testing.T) {
	n := newTestNode(t, 1)
	n.put("k0", "old")
	n.store.flush()
	at := n.now
	n.free = 0
	n.put("k0", "unrecorded")
	n.store.flush()
	if err := evictOldest(n.store.Logs(), 1); err != nil {
		t.Fatal(err)
	}
	n.free = n.size
	n.open()
	if got, c := n.read(at); c.Gap == "" {
		t.Errorf("got %q without a gap", got)
	}
}

// After a crash, the log may have changes that the replica's store has not committed. Only a
// replica that is much older has a gap.
func TestLogAheadOfReplica(t *testing.T) {
	for ahead, wantGap := range map[int]bool{2: false, 20: true} {
		n := newTestNode(t, 1)
		n.put("k0", "old")
		at := n.now
		n.put("k0", "new")
		n.store.flush()
		cells := crdt.NewMapCells()
		cells.Add(n.Cells("k0")[0])
		committed := crdt.State{Inc: 2, Cells: cells, Clock: n.replica.Clock().Clone()}
		for range ahead {
			n.put("k0", "uncommitted")
			n.store.flush()
		}
		n.replica = crdt.NewReplica(committed)
		n.open()
		if got, c := n.read(at); got != "k0=old" || c.Gap != "" != wantGap {
			t.Errorf("%d s ahead: got %q and the gap %q", ahead, got, c.Gap)
		}
	}
}

func TestOldestSegmentsAreEvicted(t *testing.T) {
	n := newTestNode(t, 1)
	n.size = diskShare << 20
	n.open()
	busy := n.store.Open("busy")
	busy.SkipTo(1, n.now, true)
	churn := func(bytes int) {
		for range bytes >> 15 {
			n.now++
			busy.AppendRevision(Revision{Number: 2, AtMs: n.now, Removed: []*crdt.Cell{{Key: "k", Kind: crdt.KindRegister, Value: make([]byte, 1<<15)}}})
		}
		n.store.flush()
		if n.store.trim(false); len(n.files()) > 1<<20 {
			t.Errorf("the files have %d bytes at a budget of 1 MiB", len(n.files()))
		}
	}
	churn(2 << 20)
	n.put("k0", strings.Repeat("x", 600<<10))
	at := n.now
	n.put("k0", "")
	churn(200 << 10)
	if got, c := n.read(at); got != n.want(at) || c.Gap != "" {
		t.Errorf("a large change was evicted before older ones: %s", c.Gap)
	}
	churn(1 << 20)
	if _, c := n.read(at); !strings.Contains(c.Gap, "size limit") {
		t.Errorf("after the budget has turned over: got the gap %q", c.Gap)
	}
}

func TestRecordsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, 1)
		n.put("k0", "secret")
		at := n.now
		n.put("k0", "")
		for minute := 1; minute <= 61; minute++ {
			n.now += time.Minute.Milliseconds()
			time.Sleep(time.Minute)
			if n.store.trim(true); strings.Contains(n.files(), "secret") != (minute <= 60) {
				t.Fatalf("wrong content after %d minutes", minute)
			}
		}
		n.open()
		if _, c := n.read(at); !strings.Contains(c.Gap, "aged out") {
			t.Errorf("got the gap %q", c.Gap)
		}
	})
}

// Pages continue one scan, which spills to a file, and see the writes between them.
func TestPages(t *testing.T) {
	const keys = 3 * chunkKeys
	n, rng := newTestNode(t, 1), rand.New(rand.NewPCG(1, 2))
	key := func(i int) string { return fmt.Sprintf("key%05d", i) }
	write := func(i int, value string) {
		must(n.replica.Put(crdt.Write{Key: key(i), Kind: crdt.KindRegister, Value: []byte(value)}))
		n.log.Append(n.replica.Changes(), Source{NowMs: n.now, Self: 1, Author: author.Author{Client: value[:1]}})
		n.replica.Changes().Reset()
	}
	old := strings.Repeat("o", 400)
	for _, value := range []string{old, "new"} {
		n.now += 1000
		for _, i := range rng.Perm(keys) {
			write(i, value)
		}
	}
	q := Query{AtMs: n.now - 1}
	oneScan := func(first **scan) {
		if idle := n.store.scans.idle; len(idle) > 1 || len(idle) == 1 && *first != nil && idle[0] != *first {
			t.Fatal("a page has started another scan")
		} else if len(idle) == 1 {
			*first = idle[0]
		}
	}

	var first *scan
	count := 0
	for from, done := (*Cursor)(nil), false; !done; done = from == nil {
		var err error
		from, _, err = n.log.Changes(t.Context(), q, from, 2000, n, func(c Change) bool {
			if count++; textOf(c.Before) != c.Key+"="+old || textOf(c.After) != c.Key+"=new" || c.Author != (author.Author{Client: "n", Node: "n1"}) {
				t.Fatalf("got the change %+v", c)
			}
			return true
		})
		if oneScan(&first); err != nil {
			t.Fatal(err)
		}
	}
	if count != keys || first.sorter.file == nil {
		t.Errorf("got %d changes, want %d from a temporary file", count, keys)
	}

	first, count = nil, 0
	for from, done := "", false; !done; done = from == "" {
		var err error
		limit := count + 2000
		from, _, err = n.log.Keys(t.Context(), q, from, true, n, func(tl *Timeline) (bool, error) {
			if tl.Rewind(); textOf(tl.Cells()) != key(count)+"="+old {
				t.Fatalf("key %d: got %.40q", count, textOf(tl.Cells()))
			}
			if count == limit {
				return false, nil
			}
			count++
			return true, nil
		})
		if oneScan(&first); err != nil {
			t.Fatal(err)
		}
		for range 100 {
			write(rng.IntN(keys), "meanwhile")
		}
	}
	if count != keys {
		t.Errorf("got %d keys, want %d", count, keys)
	}
}

func TestEraseCells(t *testing.T) {
	n := newTestNode(t, 1)
	n.put("k0", "secret")
	n.put("k1", "public")
	at := n.now
	n.put("k0", "secret")
	n.fillSegment("k1")
	n.put("k0", "secret")
	if err := n.log.EraseCells(t.Context(), "1", func(c *crdt.Cell) bool { return c.Key == "k0" }); err != nil {
		t.Fatal(err)
	}
	n.put("k0", "")
	n.store.flush()
	n.open()
	if got, c := n.read(at); got != "k0= k1=public" || c.Gap != "" || strings.Contains(n.files(), "secret") || n.log.ErasedID() != "1" {
		t.Errorf("got %q, the gap %q and the ID %q, or a file still has the value", got, c.Gap, n.log.ErasedID())
	}
}

// A replica that starts its log late, with another clock, gets each earlier change exactly once.
func TestInherit(t *testing.T) {
	for _, skew := range []int64{0, -60_000} {
		donor, heir := newTestNode(t, 1), newTestNode(t, 2)
		deliver := func(ops []*crdt.Op) {
			heir.now = donor.now - skew + 10
			for _, op := range ops {
				heir.replica.Apply(op)
				heir.newest = crdt.HLCAt(heir.now)
			}
			heir.record(false)
		}
		deliver(donor.put("k0", "0"))
		at := donor.now
		deliver(donor.put("k0", "1"))
		for range 3 {
			deliver(donor.put("k1", strings.Repeat("x", maxSegmentBytes)))
		}
		inFlight := donor.put("k0", "2")
		heir.dir, heir.now = t.TempDir(), donor.now-skew+5
		heir.open()
		deliver(inFlight)
		deliver(donor.put("k0", "3"))
		err := heir.log.Inherit(t.Context(), skew, func(below uint64, untilMs int64) (Piece, error) {
			return donor.log.Export(t.Context(), below, untilMs)
		})
		heir.open()
		if got, c := heir.read(at - skew); err != nil || got != "k0=0" || c.Gap != "" || heir.log.CanInherit() {
			t.Errorf("skew %d: got %.40q, %+v, %v", skew, got, c, err)
		}
		if got := heir.steps("k0", at-skew); !slices.Equal(got, []string{"k0=2", "k0=1", "k0=0"}) {
			t.Errorf("skew %d: got the steps %q", skew, got)
		}
	}
}

func FuzzDecodeFrame(f *testing.F) {
	cell := &crdt.Cell{Key: "k", Value: []byte("v"), Kind: crdt.KindRegister, Dot: crdt.Dot{Inc: 1, Seq: 1}}
	seed := frame{flags: frameEnd, records: []record{{at: 1, writer: 1, removed: []*crdt.Cell{cell}, added: []cellID{{"key", cell.Dot}}}}}
	f.Add(seed.appendTo(nil)[frameHeader:])
	f.Fuzz(func(t *testing.T, body []byte) {
		decodeFrames(body)
		if f := decodeFrame(body, crc32.Checksum(body, castagnoli)); !f.damaged {
			if again, _ := decodeFrames(f.appendTo(nil)); !reflect.DeepEqual(again, []frame{f}) {
				t.Errorf("got %+v, want %+v", again, f)
			}
		}
	})
}

// A barrier waits for a slow flush unless a write needs the commit, and only once for a stalled disk.
func TestBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, 1)
		var delay atomic.Int64
		n.store.opts.Space = func() (int64, int64) {
			time.Sleep(time.Duration(delay.Load()))
			return 0, 0
		}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go n.store.Run(ctx)
		synctest.Wait()
		commit := func(value string, needed bool) time.Duration {
			start := time.Now()
			n.log.AppendRevision(Revision{AtMs: n.now, Removed: []*crdt.Cell{{Key: "k", Kind: crdt.KindRegister, Value: []byte(value)}}})
			n.store.Barrier(func() bool { return needed })
			return time.Since(start)
		}
		delay.Store(int64(stallTimeout / 4))
		for _, value := range []string{"first", "second"} {
			if commit(value, false); !strings.Contains(n.files(), value) {
				t.Errorf("the %s record is not in a file", value)
			}
		}
		if first, second := commit("", true), commit("", true); first != gracePeriod || second != 0 {
			t.Errorf("a slow flush has delayed two writes by %v and %v", first, second)
		}
		if commit("third", false); !strings.Contains(n.files(), "third") {
			t.Error("after a commit that has not waited, the next record is not in a file")
		}
		delay.Store(int64(gracePeriod / 4))
		if commit("fourth", true); !strings.Contains(n.files(), "fourth") {
			t.Error("the record of a durable write is not in a file")
		}
		delay.Store(int64(2 * stallTimeout))
		if first, second := commit("", false), commit("", false); first != stallTimeout || second != 0 {
			t.Errorf("the barriers of a stalled disk took %v and %v", first, second)
		}
		delay.Store(0)
		time.Sleep(2 * stallTimeout)
	})
}
