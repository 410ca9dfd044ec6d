package keyspace

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A twin is a pair of keyspaces that get the same writes, in batches and one by one.
type twin struct{ batched, single *Keyspace }

func (w twin) both() []*Keyspace { return []*Keyspace{w.batched, w.single} }

// forEachLimit runs test on an empty twin for each kind of limit.
func forEachLimit(t *testing.T, test func(*testing.T, *rand.Rand, twin, client.KeyspaceSettings)) {
	for name, s := range map[string]client.KeyspaceSettings{
		"none": {}, "keys": {MaxKeys: 1500}, "bytes": {MaxBytes: 25_000}, "rate": {Rate: 150}, "frozen": {Frozen: true},
	} {
		t.Run(name, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
			synctest.Test(t, func(t *testing.T) {
				w := twin{openEmpty(testEnv()), openEmpty(testEnv())}
				defer w.batched.Close()
				defer w.single.Close()
				test(t, rng, w, s)
			})
		})
	}
}

// check compares the cells, the usage, the refusals and the change logs, apart from dots and timestamps.
func (w twin) check(t *testing.T) {
	t.Helper()
	describe := func(c *crdt.Cell) string {
		if c == nil {
			return "none"
		}
		return fmt.Sprint(c.Key, c.Kind, c.Flags, c.Expires, string(c.Value))
	}
	var states [2][]string
	for i, k := range w.both() {
		s := []string{fmt.Sprint(k.usedKeys(), k.usedBytes(), k.Refused(), k.Root().Data.Count, k.feed.Last())}
		for c := range k.index.All() {
			s = append(s, describe(c))
		}
		var log []string
		for n := k.feed.Oldest(); n <= k.feed.Last(); n++ {
			c, _ := k.feed.At(n)
			log = append(log, describe(c.Prev)+" to "+describe(c.Next))
		}
		slices.Sort(log) // the keys of one op have no order
		states[i] = append(s, log...)
	}
	for i, got := range states[0] {
		if want := states[1][i]; got != want {
			t.Fatalf("got %q, but one by one %q", got, want)
		}
	}
}

// randomPuts returns puts of distinct keys, in random order.
func randomPuts(rng *rand.Rand) (puts []client.Change) {
	for _, i := range rng.Perm(2500)[:[]int{2, 16, 17, 100, 400}[rng.IntN(5)]] {
		c := client.Change{Verb: client.VerbPut, Key: fmt.Sprint("key", i), Value: []byte(strings.Repeat("v", rng.IntN(20)))}
		if rng.IntN(10) == 0 {
			c.TTL = time.Duration(1+rng.IntN(5)) * time.Second
		}
		puts = append(puts, c)
	}
	return puts
}

// A merged update either has the effect of its puts, all of which would succeed, or has none.
func TestMergedPutsEqualSinglePuts(t *testing.T) {
	forEachLimit(t, func(t *testing.T, rng *rand.Rand, w twin, settings client.KeyspaceSettings) {
		for _, k := range w.both() {
			mustSetSettings(t, k, time.Now(), settings)
		}
		putEach := func(k *Keyspace, puts []client.Change) (failed []string) {
			for _, c := range puts {
				if _, err := k.Put(t.Context(), c.Key, c.Value, &client.PutOptions{TTL: c.TTL}); err != nil {
					failed = append(failed, c.Key+": "+err.Error())
				}
			}
			return failed
		}
		merged := 0
		for range 60 {
			puts := randomPuts(rng)
			var got []string
			if _, err := w.batched.Update(op.WithMerged(t.Context()), puts, nil); err != nil {
				got = putEach(w.batched, puts)
			} else {
				merged++
			}
			if want := putEach(w.single, puts); !slices.Equal(got, want) {
				t.Fatalf("%d of %d puts failed, but one by one %d", len(got), len(puts), len(want))
			}
			time.Sleep(time.Duration(rng.IntN(1000)) * time.Millisecond)
			for _, k := range w.both() {
				k.Tick(time.Now())
			}
		}
		w.check(t)
		if got, want := w.batched.issued.Load(), w.single.issued.Load(); got != want {
			t.Errorf("counted %d writes, but one by one %d", got, want)
		}
		if merged == 0 != settings.Frozen {
			t.Errorf("%d updates were merged", merged)
		}
	})
}

// Revert has the same effect and result for a list of edits as for each edit by itself, but needs
// fewer ops.
func TestRevertEqualsSingleEdits(t *testing.T) {
	forEachLimit(t, func(t *testing.T, rng *rand.Rand, w twin, settings client.KeyspaceSettings) {
		var edits [2][]*revert.Edit
		for _, n := range rng.Perm(3) { // three ascending runs of keys
			for i := n; i < 2400; i += 3 {
				key, had, has, changed := fmt.Sprintf("key%04d", i), rng.IntN(10) > 0, rng.IntN(3) == 0, rng.IntN(20) == 0
				for side, k := range w.both() {
					step := revert.Step{AtMs: time.Now().UnixMilli(), Choice: revert.Selected}
					if had {
						put(t, k, key, "the good value", nil)
						step.Removed = k.index.ByKey(key)
						mustDelete(t, k, key)
					}
					if has {
						put(t, k, key, "bad", nil)
						step.Added = []crdt.Dot{k.index.Top(key).Dot}
					}
					if plan := revert.Key(k.index.ByKey(key), slices.Values([]revert.Step{step}), step.AtMs); plan.Action != "" {
						edits[side] = append(edits[side], &plan.Edit)
					}
					if changed {
						put(t, k, key, "newer", nil)
					}
				}
			}
		}
		for _, k := range w.both() {
			mustSetSettings(t, k, time.Now(), settings)
		}
		before := w.batched.rep.QuickStats().OpsIssued
		got, gotErr := w.batched.Undo().Revert(t.Context(), edits[0], false)
		var want []bool
		var wantErr error
		for i := 0; i < len(edits[1]) && wantErr == nil; i++ {
			var applied []bool
			applied, wantErr = w.single.Undo().Revert(t.Context(), edits[1][i:i+1], false)
			want = append(want, applied...)
		}
		if !reflect.DeepEqual(got, want) || fmt.Sprint(gotErr) != fmt.Sprint(wantErr) {
			t.Fatalf("got %d results and %v, but one by one %d and %v", len(got), gotErr, len(want), wantErr)
		}
		w.check(t)
		if ops := w.batched.rep.QuickStats().OpsIssued - before; settings == (client.KeyspaceSettings{}) && ops != 3 {
			t.Errorf("%d edits took %d ops, want 3", len(got), ops)
		}
	})
}
