package keyspace

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
)

// scanElements finds the positions of key's elements by examining all of its cells.
func scanElements(k *Keyspace, key string) (positions []string) {
	nowMs := k.env.now().UnixMilli()
	cells := slices.DeleteFunc(k.index.ByKey(key), func(c *crdt.Cell) bool { return !k.visible(c, nowMs) })
	if len(cells) == 0 {
		return nil
	}
	kind := cells[0].Kind
	cells = slices.DeleteFunc(cells, func(c *crdt.Cell) bool { return c.Kind != kind })
	slices.SortFunc(cells, crdt.ComparePaths)
	switch all := slices.Values(cells); kind {
	case crdt.KindSet:
		cells = slices.Collect(crdt.Elements(all))
	case crdt.KindMap:
		cells = slices.Collect(crdt.Fields(all))
	case crdt.KindLog:
		cells = crdt.LogEntries(all)
	}
	for _, c := range cells {
		positions = append(positions, c.Path)
	}
	return positions
}

// randomElementChange returns a change of key, which has the given type most of the time.
func randomElementChange(rng *rand.Rand, key string, t client.Type) client.Change {
	c := client.Change{Key: key}
	if rng.IntN(40) == 0 {
		t = []client.Type{client.TypeSet, client.TypeMap, client.TypeLog}[rng.IntN(3)]
	}
	adds := rng.IntN(5) > 0
	switch dice := rng.IntN(100); {
	case dice == 0:
		c.Verb = client.VerbDelete
	case dice == 1:
		c.Verb = client.VerbPersist
	case dice == 2:
		c.Verb, c.TTL = client.VerbExpire, time.Duration(1+rng.IntN(30))*time.Second
	case t == client.TypeLog && dice < 8:
		c.Verb, c.N = client.VerbLogCap, int64(1+rng.IntN(30))
	case t == client.TypeLog:
		c.Verb = client.VerbLogAppend
	case t == client.TypeSet:
		if c.Verb, c.Path = client.VerbSetRemove, []string{string(rune('a' + rng.IntN(26)))}; adds {
			c.Verb = client.VerbSetAdd
		}
	default:
		c.Verb, c.Path = client.VerbMapRemove, []string{fmt.Sprint(rng.IntN(8)), fmt.Sprint(rng.IntN(2)), fmt.Sprint(rng.IntN(2))}[:1+rng.IntN(3)]
		if adds {
			c.Verb = client.VerbMapPut
		}
	}
	if c.Verb == client.VerbSetAdd || c.Verb == client.VerbMapPut {
		if c.Ephemeral = rng.IntN(3) == 0; rng.IntN(3) == 0 {
			c.TTL = time.Duration(1+rng.IntN(20)) * time.Second
		}
	}
	return c
}

// Counts, pages and samples agree with a scan of all cells: between ticks, after concurrent
// writes and merges, while writers fail and return, and after the clock has gone backwards.
func TestElementsAgreeWithScan(t *testing.T) {
	first := tier.Seed(t)
	for seed := first; seed < first+tier.Size[uint64](10, 500); seed++ {
		synctest.Test(t, func(t *testing.T) { compareElementsWithScan(t, seed) })
	}
}

func compareElementsWithScan(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 1))
	var skew time.Duration
	now := func() time.Time { return time.Now().Add(skew) }
	open := func(name string, inc crdt.Inc) *Keyspace {
		env := dueEnv(name, inc)
		env.Now = now
		return Open("ks", env, storage.KeyspaceState{}, now())
	}
	p := newPipe(open("a", incA), open("b", incB))
	p.join(t)
	types := []client.Type{client.TypeSet, client.TypeMap, client.TypeLog}
	for step := range 600 {
		side, typ := rng.IntN(2), types[rng.IntN(len(types))]
		k, other := p.sides[side], p.sides[1-side].env
		switch p.now = now(); rng.IntN(20) {
		case 0, 1:
			p.move(t)
		case 2:
			p.tick(0)
		case 3, 4:
			time.Sleep(time.Duration(rng.IntN(8000)) * time.Millisecond)
		case 5:
			k.env.Owners.Set(other.Inc, Owner{Name: other.Name, State: []crdt.OwnerState{crdt.OwnerAlive, crdt.OwnerFailed}[rng.IntN(2)]})
			k.OwnerChanged(now(), other.Inc)
		case 6: // the queued ops are lost, and anti-entropy takes over
			for i, k := range p.sides {
				k.LinkDown(p.now, p.peer(i))
			}
			p.link()
		case 7:
			if rng.IntN(4) == 0 {
				skew -= 5 * time.Second
			}
		default:
			changes := make([]client.Change, 1+rng.IntN(3))
			for i := range changes {
				changes[i] = randomElementChange(rng, string(typ), typ)
			}
			if _, err := k.Update(t.Context(), changes, nil); err != nil && !errors.Is(err, client.ErrWrongType) {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		for _, k := range p.sides {
			for _, typ := range types {
				if err := checkElements(t, k, string(typ), rng); err != nil {
					t.Fatalf("seed %d, step %d, %s at %s: %v", seed, step, typ, k.env.Name, err)
				}
			}
		}
	}
}

func checkElements(t *testing.T, k *Keyspace, key string, rng *rand.Rand) error {
	want := scanElements(k, key)
	sample := op.Sample{Count: 3, Distinct: true}
	v, err := k.View(op.WithSample(t.Context(), &sample), key, nil)
	if len(want) == 0 && errors.Is(err, client.ErrNotFound) {
		return nil
	}
	if err != nil || v.Len != len(want) {
		return fmt.Errorf("got length %d and error %v, want %d", v.Len, err, len(want))
	}
	for i, e := range sample.Elements {
		if !slices.Contains(want, e) || slices.Index(sample.Elements, e) != i {
			return fmt.Errorf("got the sample %q of %q", sample.Elements, want)
		}
	}
	o := client.ElementsOptions{Limit: rng.IntN(5)}
	if skip := rng.IntN(len(want) + 1); skip > 0 {
		o.After, want = client.Position(want[skip-1]), want[skip:]
	}
	if o.Limit > 0 {
		want = want[:min(o.Limit, len(want))]
	}
	var got []string
	for e, err := range k.Elements(t.Context(), key, &o) {
		if err != nil {
			return err
		}
		got = append(got, string(e.Position))
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("with %+v: got %q, want %q", o, got, want)
	}
	return nil
}

// An element that two nodes have added concurrently is not sampled more often than the others.
func TestSampleIsUniform(t *testing.T) {
	p := newPipe(openEmpty(dueEnv("a", incA)), openEmpty(dueEnv("b", incB)))
	const elements, draws = 20, 40_000
	for i := range elements + elements/2 {
		add := client.Change{Verb: client.VerbSetAdd, Key: "s", Path: []string{fmt.Sprint(i % elements)}}
		if _, err := p.sides[i/elements].Update(t.Context(), []client.Change{add}, nil); err != nil {
			t.Fatal(err)
		}
	}
	p.join(t)
	counts := make(map[string]int)
	for _, e := range p.sides[0].sample("s", &op.Sample{Count: draws}, time.Now().UnixMilli()) {
		counts[e]++
	}
	for i := range elements {
		if n, mean := counts[fmt.Sprint(i)], draws/elements; n < mean*4/5 || n > mean*6/5 { // nine standard deviations
			t.Errorf("element %d was chosen %d times, want about %d", i, n, mean)
		}
	}
}

// A tick that was delayed brings an older time than a read has seen. That does not mean that the clock has gone backwards.
func TestLateTickRevivesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := openEmpty(dueEnv("a", incA))
		put(t, k, "k", "v", &client.PutOptions{TTL: time.Second})
		w := mustWatch(t, k, "", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w)
		tick := time.Now()
		time.Sleep(time.Second + clockStep)
		if _, err := k.View(t.Context(), "k", nil); !errors.Is(err, client.ErrNotFound) || next(t, w).Type != client.EventDelete {
			t.Fatalf("got error %v, want an expired key", err)
		}
		k.Tick(tick)
		put(t, k, "later", "v", nil)
		if ev := next(t, w); ev.Entry.Key != "later" {
			t.Errorf("got %+v, want the later put", ev)
		}
	})
}
