package keyspace

import (
	"context"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/keyspace/feed"
	"github.com/meshkv/meshkv/storage"
)

// The tests in this file measure the whole heap, so they must not call t.Parallel.

// idle ticks k whenever it has work, until d from now.
func idle(k *Keyspace, d time.Duration) {
	now := k.env.now()
	for end := now.Add(d); now.Before(end); {
		k.Tick(now)
		now = now.Add(max(k.NextDue(now).Sub(now), 50*time.Millisecond))
	}
}

// idleHeap returns the memory that the keyspace from the function fill retains after
// five idle minutes, excluding its change feed: the size of the live objects, and the
// size of the heap pages that hold them.
func idleHeap(fill func() *Keyspace) (live, spans float64) {
	stats := func() (m runtime.MemStats) {
		runtime.GC()
		runtime.GC() // frees what finalizers and pools held
		runtime.ReadMemStats(&m)
		return m
	}
	before := stats()
	k := fill()
	idle(k, 5*time.Minute)
	k.feed = feed.New(&k.mu, source{k})
	after := stats()
	runtime.KeepAlive(k)
	return float64(after.HeapAlloc) - float64(before.HeapAlloc), float64(after.HeapInuse) - float64(before.HeapInuse)
}

// waysToFill lists the ways in which a keyspace can get n keys.
var waysToFill = []struct {
	name string
	fill func(tb testing.TB, n int) *Keyspace
}{
	{"puts", putAll},
	{"overwrites", func(tb testing.TB, n int) *Keyspace {
		k := putAll(tb, n)
		idle(k, time.Minute)
		k.sweepAt = time.Time{} // idle has ticked ahead of the clock
		for _, i := range shuffled(n) {
			putBenchKey(tb, k, i, nil)
		}
		return k
	}},
	{"ops", func(tb testing.TB, n int) *Keyspace {
		from, to := openEmpty(testEnv()), openEmpty(peerEnv())
		p := newPipe(from, to)
		p.link()
		for i := range n {
			if putBenchKey(tb, from, i, nil); i%1000 == 0 {
				p.move(tb)
			}
		}
		if p.move(tb); !p.equal(tb) {
			tb.Fatal("ops are missing")
		}
		return to
	}},
	{"anti-entropy", func(tb testing.TB, n int) *Keyspace {
		from, to := putAll(tb, n), openEmpty(peerEnv())
		newPipe(from, to).join(tb)
		return to
	}},
	{"restart", func(tb testing.TB, n int) *Keyspace { return Open("ks", testEnv(), storedState(tb, n), time.Now()) }},
	{"restart from blocks", func(tb testing.TB, n int) *Keyspace {
		return Open("ks", testEnv(), inBlocks(storedState(tb, n)), time.Now())
	}},
}

// inBlocks moves the cells of st into blocks, as far as they fill them.
func inBlocks(st storage.KeyspaceState) storage.KeyspaceState {
	for ; len(st.Cells) >= cellblock.MaxCells; st.Cells = st.Cells[cellblock.MaxCells:] {
		var cells []crdt.Cell
		for _, c := range st.Cells[:cellblock.MaxCells] {
			cells = append(cells, *c)
		}
		st.Blocks = append(st.Blocks, new(cellblock.New(cells)))
	}
	return st
}

func shuffled(n int) []int { return rand.New(rand.NewPCG(1, 1)).Perm(n) }

func putBenchKey(tb testing.TB, k *Keyspace, i int, o *client.PutOptions) {
	var value [benchValueBytes]byte
	if _, err := k.Put(context.Background(), benchKey(i), value[:], o); err != nil {
		tb.Fatal(err)
	}
}

// heapTestKeys returns the number of keys for a test of the heap's size.
func heapTestKeys(t *testing.T) int {
	if tier.Race {
		t.Skip("the race detector changes the size of the heap")
	}
	return tier.Size(30_000, 1_000_000)
}

func TestMemoryPerKey(t *testing.T) {
	const limit = 100
	n := heapTestKeys(t)
	for _, way := range waysToFill {
		t.Run(way.name, func(t *testing.T) {
			live, _ := idleHeap(func() *Keyspace { return way.fill(t, n) })
			overhead := live/float64(n) - benchKeyBytes - benchValueBytes
			t.Logf("%.1f B per key", overhead)
			if overhead > limit {
				t.Errorf("got an overhead of %.1f B per key, want at most %d", overhead, limit)
			}
		})
	}
}

func TestMemoryPerKeyWithTTL(t *testing.T) {
	const limit = 150
	n := heapTestKeys(t)
	live, _ := idleHeap(func() *Keyspace {
		k := openEmpty(testEnv())
		for i := range n {
			putBenchKey(t, k, i, &client.PutOptions{TTL: time.Hour, HideSiblings: true})
		}
		return k
	})
	overhead := live/float64(n) - benchKeyBytes - benchValueBytes
	if t.Logf("%.1f B per key", overhead); overhead > limit {
		t.Errorf("got an overhead of %.1f B per key, want at most %d", overhead, limit)
	}
}

// A keyspace releases the memory of removed keys, including the heap pages that they
// shared with the remaining keys.
func TestMemoryIsReleased(t *testing.T) {
	n := heapTestKeys(t)
	remove := func(t *testing.T, k *Keyspace, keys []int) *Keyspace {
		for _, i := range keys {
			mustDelete(t, k, benchKey(i))
		}
		return k
	}
	// fillWith leaves one key with the given options, so that no map becomes empty.
	fillWith := func(t *testing.T, o, last client.PutOptions) *Keyspace {
		k := openEmpty(testEnv())
		for i := range n {
			putBenchKey(t, k, i, &o)
		}
		putBenchKey(t, k, n, &last)
		return k
	}
	for _, c := range []struct {
		name string
		left int // number of remaining keys
		fill func(t *testing.T) *Keyspace
	}{
		{"deleted", 0, func(t *testing.T) *Keyspace { return remove(t, putAll(t, n), shuffled(n)) }},
		{"deleted after compaction", 0, func(t *testing.T) *Keyspace {
			k := putAll(t, n)
			idle(k, time.Minute)
			k.sweepAt = time.Time{} // idle has ticked ahead of the clock
			return remove(t, k, shuffled(n))
		}},
		{"deleted after a restart", n / 10, func(t *testing.T) *Keyspace {
			return remove(t, Open("ks", testEnv(), inBlocks(storedState(t, n)), time.Now()), shuffled(n)[n/10:])
		}},
		{"deleted by anti-entropy", 0, func(t *testing.T) *Keyspace {
			from, to := Open("ks", testEnv(), storedState(t, n), time.Now()), Open("ks", peerEnv(), storedState(t, n), time.Now())
			newPipe(remove(t, from, shuffled(n)), to).join(t)
			return to
		}},
		{"expired", 1, func(t *testing.T) *Keyspace {
			return fillWith(t, client.PutOptions{TTL: time.Minute}, client.PutOptions{TTL: time.Hour})
		}},
		{"ephemeral", 1, func(t *testing.T) *Keyspace {
			o := client.PutOptions{Ephemeral: true, TTL: time.Hour}
			return remove(t, fillWith(t, o, o), shuffled(n))
		}},
		{"nine in ten deleted", n / 10, func(t *testing.T) *Keyspace { return remove(t, putAll(t, n), shuffled(n)[n/10:]) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			var k *Keyspace
			live, spans := idleHeap(func() *Keyspace {
				k = c.fill(t)
				return k
			})
			if k.index.Len() != c.left {
				t.Fatalf("got %d cells, want %d", k.index.Len(), c.left)
			}
			t.Logf("%.0f KiB live, in %.0f KiB of pages", live/1024, spans/1024)
			limit := float64(192<<10 + n + 300*c.left)
			if live > limit || spans > 2*limit+(1<<20) {
				t.Errorf("got %.0f B of live objects in %.0f B of pages, want at most %.0f B, in about twice as many bytes of pages", live, spans, limit)
			}
		})
	}
}
