package backuptest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// rewriteKey replaces the key "k" with a random value. Most kinds are sets or maps, which may take several updates.
func rewriteKey(t *testing.T, m *nodetest.Machine, rng *rand.Rand, kind int) {
	var changes []client.Change
	for _, c := range contentsOf(t, m) {
		switch c.Verb {
		case client.VerbSetAdd:
			changes = append(changes, client.Change{Verb: client.VerbSetRemove, Key: c.Key, Path: c.Path})
		case client.VerbMapPut:
			changes = append(changes, client.Change{Verb: client.VerbMapRemove, Key: c.Key, Path: c.Path})
		}
	}
	changes = append(changes, client.Change{Verb: client.VerbDelete, Key: "k"})
	first, stride := 700*rng.IntN(3), 1+rng.IntN(2)
	switch kind {
	case 0:
	case 1:
		changes = append(changes, client.Change{Verb: client.VerbPut, Key: "k", Value: []byte("v")})
	case 2:
		changes = append(changes, client.Change{Verb: client.VerbCounterAdd, Key: "k", N: 7})
	default:
		for i := range []int{3, 1500, 2500}[rng.IntN(3)] {
			c := client.Change{Verb: client.VerbSetAdd, Key: "k", Path: []string{fmt.Sprintf("%05d", first+stride*i)}}
			if kind > 6 {
				c.Verb, c.Value = client.VerbMapPut, fmt.Append(nil, rng.IntN(2))
			}
			changes = append(changes, c)
		}
		if hours := rng.IntN(3); hours > 0 {
			changes = append(changes, client.Change{Verb: client.VerbExpire, Key: "k", TTL: time.Duration(hours) * time.Hour})
		}
	}
	for part := range slices.Chunk(changes, client.MaxUpdateChanges) {
		update(t, m, part...)
	}
}

func contentsOf(t *testing.T, m *nodetest.Machine) (all []client.Change) {
	for changes, err := range client.Contents(t.Context(), client.NewKeyspace(m.Node.API(), "ks")) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, changes...)
	}
	return all
}

// A restore turns any state of a large key into the saved one, also if it is interrupted and repeated.
func TestRestoreOfLargeKeys(t *testing.T) {
	rng := tier.Rand(t)
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Agents: 1})[0]
		update(t, m, client.Change{Verb: client.VerbPut, Key: "other"})
		same := func(a, b client.Change) bool {
			return a.Verb == b.Verb && slices.Equal(a.Path, b.Path) && string(a.Value) == string(b.Value) && a.N == b.N &&
				a.Expires.Sub(b.Expires).Abs() < time.Minute
		}
		exact := backup.RestoreOptions{Wins: backup.WinsBackup, Exact: true}
		for round := range 40 {
			kind := rng.IntN(11)
			rewriteKey(t, m, rng, kind)
			file, want := save(t, m), contentsOf(t, m)
			if round%2 == 0 {
				kind = rng.IntN(11)
			}
			rewriteKey(t, m, rng, kind)
			writes := max(rng.IntN(8)-4, 0)
			_, _, _ = file.restore(m, exact, func() error { // it fails unless it needs few writes
				if writes--; writes < 0 {
					return client.ErrUnavailable
				}
				return nil
			})
			if _, _, err := file.restore(m, exact, noHook); err != nil {
				t.Fatal(err)
			}
			if got := contentsOf(t, m); !slices.EqualFunc(got, want, same) {
				t.Fatalf("round %d: got %d changes that end with %+v, want %d and %+v", round, len(got), got[max(len(got)-2, 0)], len(want), want[max(len(want)-2, 0)])
			}
			if r, _, err := file.restore(m, exact, noHook); err != nil || r.Equal != r.Keys {
				t.Fatalf("round %d: the repetition reports %+v and %v, want only equal keys", round, r, err)
			}
		}
	})
}
