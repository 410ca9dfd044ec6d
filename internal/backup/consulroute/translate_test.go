package consulroute

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// keysOf returns the keys that a backup of the changes would yield.
func keysOf(changes []client.Change) Keys {
	slices.SortStableFunc(changes, func(a, b client.Change) int { return strings.Compare(a.Key, b.Key) })
	return bulk.GroupByKey(func(yield func([]client.Change, error) bool) { yield(changes, nil) })
}

func format(t *testing.T, keys Keys) (lines []string) {
	t.Helper()
	for k, err := range keys {
		if err != nil {
			t.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("%q=%s:%d", k.Key, k.Changes[0].Value, k.Changes[0].Flags))
	}
	return lines
}

// Both translations give what the Consul endpoint stores for the same keys, in byte order.
func TestTranslationMatchesEndpoint(t *testing.T) {
	mount := consulmount.Mount{Prefix: "app/"}
	names := []string{"", "a", "a/", "b", "~", "~meshkv", "~meshkv0", "~z", "\xff"}
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		pairs := make(map[string]consulmount.Pair)
		for range random.IntN(8) {
			key := mount.Prefix + names[random.IntN(len(names))]
			pairs[key] = consulmount.Pair{Key: key, Value: fmt.Append(nil, random.IntN(3)), Flags: random.Uint64N(3)}
		}
		var strong, eventual []client.Change
		for _, key := range slices.Sorted(maps.Keys(pairs)) {
			p := pairs[key]
			strong = append(strong, bulk.StrongChange(&client.StrongEntry{Key: key, Value: p.Value, Flags: p.Flags}))
			eventual = append(eventual, slices.DeleteFunc(mount.Put(&p), func(c client.Change) bool { return c.Verb == client.VerbMapRemove })...)
		}
		wantStrong, wantEventual := format(t, keysOf(strong)), format(t, withSavedFlags(keysOf(eventual)))

		// Neither translation takes keys that Consul's clients do not see under the prefix.
		eventual = append(eventual, client.Change{Verb: client.VerbPut, Key: "~meshkv/files/x"}, client.Change{Verb: client.VerbCounterAdd, Key: "counter", N: 1})
		lock := bulk.StrongChange(&client.StrongEntry{Key: "app/lock", LockIndex: 1, ExpiresMillis: time.Now().Add(time.Hour).UnixMilli()})
		strong = append(strong, lock, client.Change{Verb: client.VerbPut, Key: "apple"}, client.Change{Verb: client.VerbPut, Key: "app/~meshkv/x"})

		if got := format(t, toStrong(keysOf(eventual), mount.Prefix)); !slices.Equal(got, wantStrong) {
			t.Fatalf("seed %d: toStrong gives %v, want %v", seed, got, wantStrong)
		}
		if got := format(t, toEventual(keysOf(strong), mount)); !slices.Equal(got, wantEventual) {
			t.Fatalf("seed %d: toEventual gives %v, want %v", seed, got, wantEventual)
		}
	}
}
