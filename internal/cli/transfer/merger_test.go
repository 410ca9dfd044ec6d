package transfer

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// drawKey draws a key of any exportable type. The key has no changes if it should not
// exist.
func drawKey(t *rapid.T, key string) (k bulk.KeyState) {
	kinds := []client.Type{"none", client.TypeRegister, client.TypeCounter, client.TypeSet, client.TypeMap, client.TypeFlag, client.TypeInverseFlag}
	value := func(name string) []byte { return []byte(rapid.SampledFrom([]string{"", "1", "\xff"}).Draw(t, name)) }
	some := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "\xff"}), 1, 3, rapid.ID)
	k = bulk.KeyState{Key: key, Kind: rapid.SampledFrom(kinds).Draw(t, key)}
	add := func(c client.Change) { k.Add(c, time.Time{}, false) }
	switch k.Kind {
	case client.TypeRegister:
		add(client.Change{Verb: client.VerbPut, Value: value("value")})
	case client.TypeCounter:
		add(client.Change{Verb: client.VerbCounterAdd, N: rapid.Int64Range(-1, 1).Draw(t, "n")})
	case client.TypeFlag, client.TypeInverseFlag:
		add(client.Change{Verb: client.FlagVerb(k.Kind == client.TypeInverseFlag, rapid.Bool().Draw(t, "enabled"))})
	case client.TypeSet:
		for _, e := range slices.Sorted(slices.Values(some.Draw(t, "elements"))) {
			add(client.Change{Verb: client.VerbSetAdd, Path: []string{e}})
		}
	case client.TypeMap:
		for _, f := range slices.Sorted(slices.Values(some.Draw(t, "fields"))) {
			if rapid.Bool().Draw(t, "nested") {
				add(client.Change{Verb: client.VerbMapPut, Path: []string{f, "in"}, Value: value("inner")})
			} else {
				add(client.Change{Verb: client.VerbMapPut, Path: []string{f}, Value: value("field")})
			}
		}
	}
	if len(k.Changes) > 0 && k.Kind != client.TypeRegister && rapid.Bool().Draw(t, "expires") {
		k.Add(client.Change{Verb: client.VerbExpire}, time.Date(2100, 1, 1, rapid.IntRange(0, 1).Draw(t, "hour"), 0, 0, 0, time.UTC), false)
	}
	return k
}

// From any initial state, a merge makes the keyspace match the file, and a second merge
// changes nothing. Without exact, other keys are kept.
func TestMergerMatchesFile(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, checkMergerMatchesFile)
}

func checkMergerMatchesFile(t *testing.T, cluster *nodetest.Cluster) {
	ctx := t.Context()
	conn := &bulk.Conn{Caller: cluster.Start(node.Config{Name: "host-1"}).Node.API()}
	c := &bulk.Target{Conn: conn, Keyspace: client.NewKeyspace(conn, "net")}
	merge := func(t *rapid.T, file string, exact bool) repair.Counts {
		f, err := openSection(file)
		if err != nil {
			t.Fatal(err)
		}
		defer f.f.Close()
		m := bulk.Merger{Target: c, Exact: exact}
		if err := m.Run(ctx, m.Keys(ctx, 0), m.Storable(f.keys()), f.trailer.Keys); err != nil {
			t.Fatal(err)
		}
		return m.Counts
	}
	show := func(keys map[string]bulk.KeyState) string {
		var b strings.Builder
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			for _, p := range keys[key].Changes {
				if err := display.WriteJSON(&b, lineOf(&p)); err != nil {
					t.Fatal(err)
				}
			}
		}
		return b.String()
	}
	// The wrapper keeps rapid from calling t.Deadline, which a bubble does not allow.
	rapid.Check(struct{ rapid.TB }{t}, func(rt *rapid.T) {
		draw := func(name string) (map[string]bulk.KeyState, string) {
			keys, all := make(map[string]bulk.KeyState), []bulk.KeyState{}
			for _, key := range []string{"a", "b", "c"} {
				if k := drawKey(rt, key); len(k.Changes) > 0 {
					keys[key], all = k, append(all, k)
				}
			}
			return keys, writeExport(t, "net", all...)
		}
		check := func(what string, want map[string]bulk.KeyState) {
			got := make(map[string]bulk.KeyState)
			for k, err := range c.Keys(ctx, 0) {
				if err != nil {
					rt.Fatal(err)
				}
				got[k.Key] = k
			}
			if g, w := show(got), show(want); g != w {
				rt.Fatalf("%s: got\n%swant\n%s", what, g, w)
			}
		}
		before, first := draw("before")
		merge(rt, first, true)
		check("before", before)
		after, second := draw("after")
		exact := rapid.Bool().Draw(rt, "exact")
		merge(rt, second, exact)
		if !exact {
			for key, k := range before {
				if _, ok := after[key]; !ok {
					after[key] = k
				}
			}
		}
		check("after", after)
		if again := merge(rt, second, exact); again.Put+again.Deleted+again.Left > 0 {
			rt.Fatalf("a second time: %+v", again)
		}
	})
}
