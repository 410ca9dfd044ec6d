package transfer

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// drawKey draws a key of any exportable type. The key has no changes if it should not
// exist.
func drawKey(t *rapid.T, key string) (k keyState) {
	kinds := []client.Type{"none", client.TypeRegister, client.TypeCounter, client.TypeSet, client.TypeMap, client.TypeFlag, client.TypeInverseFlag}
	value := func(name string) []byte { return []byte(rapid.SampledFrom([]string{"", "1", "\xff"}).Draw(t, name)) }
	some := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"a", "b", "\xff"}), 1, 3, rapid.ID)
	k = keyState{key: key, kind: rapid.SampledFrom(kinds).Draw(t, key)}
	add := func(c client.Change) { k.add(c, time.Time{}, false) }
	switch k.kind {
	case client.TypeRegister:
		add(client.Change{Verb: client.VerbPut, Value: value("value")})
	case client.TypeCounter:
		add(client.Change{Verb: client.VerbCounterAdd, N: rapid.Int64Range(-1, 1).Draw(t, "n")})
	case client.TypeFlag, client.TypeInverseFlag:
		add(client.Change{Verb: client.FlagVerb(k.kind == client.TypeInverseFlag, rapid.Bool().Draw(t, "enabled"))})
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
	if len(k.changes) > 0 && k.kind != client.TypeRegister && rapid.Bool().Draw(t, "expires") {
		k.add(client.Change{Verb: client.VerbExpire}, time.Date(2100, 1, 1, rapid.IntRange(0, 1).Draw(t, "hour"), 0, 0, 0, time.UTC), false)
	}
	return k
}

// CheckMergerMatchesFile is the body of TestMergerMatchesFile. That test is in the external
// test package, because it starts a node, and package node imports this one.
func CheckMergerMatchesFile(t *testing.T, ks client.Keyspace) {
	ctx := t.Context()
	merge := func(t *rapid.T, file string, exact bool) Counts {
		f, err := openSection(file)
		if err != nil {
			t.Fatal(err)
		}
		defer f.f.Close()
		m := merger{target: &target{ks: ks}, file: f, exact: exact}
		if err := m.run(ctx, &Client{Dialer: new(remote.Dialer)}); err != nil {
			t.Fatal(err)
		}
		return m.Counts
	}
	show := func(keys map[string]keyState) string {
		var b strings.Builder
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			for _, p := range keys[key].changes {
				if err := display.WriteJSON(&b, p.line()); err != nil {
					t.Fatal(err)
				}
			}
		}
		return b.String()
	}
	// The wrapper keeps rapid from calling t.Deadline, which a bubble does not allow.
	rapid.Check(struct{ rapid.TB }{t}, func(rt *rapid.T) {
		draw := func(name string) (map[string]keyState, string) {
			keys, all := make(map[string]keyState), []keyState{}
			for _, key := range []string{"a", "b", "c"} {
				if k := drawKey(rt, key); len(k.changes) > 0 {
					keys[key], all = k, append(all, k)
				}
			}
			return keys, writeExport(t, "net", all...)
		}
		check := func(what string, want map[string]keyState) {
			got := make(map[string]keyState)
			for k, err := range currentKeys(ctx, ks, nil) {
				if err != nil {
					rt.Fatal(err)
				}
				got[k.key] = k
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
		if again := merge(rt, second, exact); again.Put+again.Deleted > 0 {
			rt.Fatalf("a second time: %+v", again)
		}
	})
}

// A stubKeyspace answers each Update with the result of its update function.
type stubKeyspace struct {
	client.Keyspace
	update func(ctx context.Context, key string) error
}

func (k stubKeyspace) Name() string { return "net" }

func (k stubKeyspace) Update(ctx context.Context, changes []client.Change, _ *client.UpdateOptions) (client.Version, error) {
	return client.Version{}, k.update(ctx, changes[0].Key)
}

// A merger retries a batch while the node is overloaded.
func TestMergerRetriesWhenOverloaded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		refusals := 2
		m := merger{target: &target{ks: stubKeyspace{update: func(context.Context, string) error {
			if refusals > 0 {
				refusals--
				return client.ErrOverloaded
			}
			return nil
		}}}}
		err := m.add(t.Context(), []client.Change{{Verb: client.VerbPut, Key: "a"}})
		if err := errors.Join(err, m.flush(t.Context())); err != nil || refusals > 0 {
			t.Errorf("got %v with %d rejections left", err, refusals)
		}
	})
}
