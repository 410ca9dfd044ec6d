package keyspace

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/cellblock"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// isCompacted reports whether the newest cell of key is in a block.
func isCompacted(k *Keyspace, key string) bool {
	var buf crdt.Cell
	return k.index.Peek(key, &buf) == &buf
}

// Clients cannot observe compaction. The test runs the same calls twice. The second
// time, other keys fill the part of the index that is never compacted.
func TestCompactionIsInvisible(t *testing.T) {
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size[uint64](3, 100); seed++ {
		var want, got []string
		var without, with int
		synctest.Test(t, func(t *testing.T) { want, without = transcript(t, seed, 1) })
		synctest.Test(t, func(t *testing.T) { got, with = transcript(t, seed, 2*cellblock.MaxCells-1) })
		if without != 0 || with < 50 {
			t.Fatalf("seed %d: %d and %d calls found a compacted value, want none and many", seed, without, with)
		}
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("seed %d, line %d:\ngot  %s\nwant %s", seed, i, got[i], want[i])
			}
		}
	}
}

// transcript makes random calls on two replicas that start with the given number of
// unrelated keys. It returns all results and watch events, and the number of calls whose
// key was compacted.
func transcript(t *testing.T, seed uint64, unrelated int) (lines []string, compacted int) {
	rng, ctx := rand.New(rand.NewPCG(seed, 1)), t.Context()
	record := func(result any, err error) {
		b, jerr := json.Marshal(result)
		if jerr != nil {
			t.Fatal(jerr)
		}
		lines = append(lines, fmt.Sprint(string(b), err))
	}
	open := func(name string, inc crdt.Inc) *Keyspace {
		return Open("ks", dueEnv(name, inc), inBlocks(storedState(t, unrelated)), time.Now())
	}
	p := newPipe(open("a", incA), open("b", incB))
	p.join(t)
	w, err := p.sides[0].Watch(ctx, "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	drain := func() {
		ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
		defer cancel()
		for ev, err := w.Next(ctx); err == nil; ev, err = w.Next(ctx) {
			ev.Cursor = ""
			record(ev, nil)
		}
	}
	call := func(k *Keyspace, key string) {
		if isCompacted(k, key) {
			compacted++
		}
		value := fmt.Append(nil, rng.IntN(1000))
		update := func(changes ...client.Change) { record(k.Update(ctx, changes, nil)) }
		switch rng.IntN(12) {
		case 0:
			record(k.Delete(ctx, key, nil))
		case 1:
			record(k.Put(ctx, key, value, &client.PutOptions{TTL: 20 * time.Second}))
		case 2:
			update(client.Change{Verb: client.VerbExpire, Key: key, Expires: time.Now().Add(20 * time.Second)})
		case 3:
			update(client.Change{Verb: client.VerbSetAdd, Key: key, Path: []string{"x"}})
		case 4:
			update(client.Change{Verb: client.VerbDelete, Key: key}, client.Change{Verb: client.VerbCounterAdd, Key: key, N: 1})
		case 5:
			update(client.Change{Verb: client.VerbPut, Key: key, Value: value}, client.Change{Verb: client.VerbPut, Key: "k0", Value: value})
		case 6:
			record(k.Get(ctx, key, &client.GetOptions{Siblings: true}))
		default:
			record(k.Put(ctx, key, value, nil))
		}
		record(k.Get(ctx, key, nil))
		drain()
	}
	list := func(k *Keyspace) {
		for e, err := range k.List(ctx, "k", nil) {
			record(e, err)
		}
	}
	for range 300 {
		key := fmt.Sprint("k", rng.IntN(12))
		for range 1 + rng.IntN(2) { // two calls on different replicas are concurrent
			call(p.sides[rng.IntN(2)], key)
		}
		p.move(t)
		time.Sleep(time.Duration(rng.IntN(8000)) * time.Millisecond)
		p.tick(time.Since(p.now))
		p.move(t)
		drain()
		list(p.sides[1])
	}
	joiner := Open("ks", dueEnv("c", incB+1), storedState(t, 1), time.Now())
	newPipe(p.sides[0], joiner).join(t)
	list(joiner)
	return lines, compacted
}

// New values are compact without a tick, however they arrive.
func TestNewValuesAreCompactAtOnce(t *testing.T) {
	const n = 20 * cellblock.MaxCells
	for _, way := range waysToFill {
		if way.name == "overwrites" {
			continue
		}
		k, standalone := way.fill(t, n), 0
		for i := range n {
			if !isCompacted(k, benchKey(i)) {
				standalone++
			}
		}
		if standalone > 2*cellblock.MaxCells {
			t.Errorf("%s: %d of %d values are not in a block", way.name, standalone, n)
		}
	}
}

// Values that the store has loaded into blocks expire, hide their older siblings, and are removed.
func TestLoadedValuesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3 * cellblock.MaxCells
		st := storedState(t, n+1)
		for _, c := range st.Cells[:n] {
			c.Expires, c.Flags = time.Now().Add(time.Minute).UnixMilli(), crdt.FlagHidesOlder
		}
		older := *st.Cells[n]
		older.Key, older.HLC = benchKey(0), older.HLC-1
		st.Cells[n] = &older
		env := testEnv()
		env.Owners.Set(older.Dot.Inc, Owner{Name: "ended", State: crdt.OwnerClosed})
		k := Open("ks", env, inBlocks(st), time.Now())
		if e, err := k.Get(t.Context(), benchKey(n-1), nil); err != nil || time.Until(e.Expires) != time.Minute || !isCompacted(k, e.Key) {
			t.Fatalf("got %+v and error %v, want a compacted value that expires in a minute", e, err)
		}
		time.Sleep(time.Minute)
		k.Tick(time.Now())
		if info, _ := k.Info(t.Context()); info.Keys != 0 {
			t.Errorf("%d keys are left after their expiry", info.Keys)
		}
		if idle(k, 5*time.Minute); k.index.Len() != 0 {
			t.Errorf("%d cells were not removed", k.index.Len())
		}
	})
}

func TestGetOfCompactedValueDoesNotAllocate(t *testing.T) {
	k := putAll(t, 1000)
	idle(k, time.Minute)
	keys := []string{benchKey(500), benchKey(900)}
	for _, o := range []*client.GetOptions{nil, {}} {
		allocs := testing.AllocsPerRun(100, func() {
			for _, key := range keys {
				if e, err := k.Get(t.Context(), key, o); err != nil || e.Key != key || !isCompacted(k, key) {
					t.Fatalf("got key %q and error %v, want the compacted key %q", e.Key, err, key)
				}
			}
		})
		if allocs != 0 {
			t.Errorf("options %v: got %v allocations, want none", o, allocs)
		}
	}
}

// A voter's mirror shares its keys and values with the Raft state machine, so compaction
// would add a second copy. The mirror of any other node is compacted.
func TestMirrorIsCompactedOnlyIfItOwnsItsValues(t *testing.T) {
	const n = 1000
	voter, follower := openMirror(t, testEnv()), openMirror(t, peerEnv())
	src := &strongSource{t, machine.New()}
	for i := range n {
		feedMirror(t, voter, src.put(benchKey(i), fmt.Sprint(i)))
	}
	newPipe(voter, follower).join(t)
	idle(voter, time.Minute)
	idle(follower, time.Minute)
	compacted := 0
	for i := range n {
		key := benchKey(i)
		if isCompacted(voter, key) {
			t.Fatalf("the voter's mirror has copied %s", key)
		}
		if isCompacted(follower, key) {
			compacted++
		}
		want, _ := voter.Get(t.Context(), key, nil)
		if got, err := follower.Get(t.Context(), key, nil); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("got %+v and error %v, want %+v", got, err, want)
		}
	}
	if compacted < n/2 {
		t.Errorf("the other mirror has compacted %d of %d values, want most", compacted, n)
	}
}
