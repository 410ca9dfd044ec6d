//go:build integration && linux

package redis

import (
	"testing"

	kvredis "github.com/kvtools/redis"
	"github.com/kvtools/valkeyrie/store"
	"github.com/kvtools/valkeyrie/testsuite"
)

// TestValkeyrie runs valkeyrie's own suite with its Redis backend. It is not parallel,
// because the suite allows only 250 ms for some writes, which it could miss while the other
// tests start Python or run a script that never ends.
func TestValkeyrie(t *testing.T) {
	single := func(f func(*testing.T, store.Store)) func(*testing.T, store.Store, store.Store) {
		return func(t *testing.T, kv, _ store.Store) { f(t, kv) }
	}
	for i, part := range []struct {
		name string
		run  func(t *testing.T, kv, other store.Store)
	}{
		{"common", single(testsuite.RunTestCommon)}, {"atomic", single(testsuite.RunTestAtomic)},
		{"watch", single(testsuite.RunTestWatch)}, {"lock", single(testsuite.RunTestLock)},
		{"lock TTL", testsuite.RunTestLockTTL}, {"TTL", testsuite.RunTestTTL},
	} {
		t.Run(part.name, func(t *testing.T) {
			t.Parallel()
			onBoth(t, func(t *testing.T, c *cluster) {
				open := func(agent int) store.Store {
					kv, err := kvredis.NewWithCodec(t.Context(), []string{c.addrs[agent%members]}, &kvredis.Config{DB: strongDB}, kvredis.JSONCodec{}) // its scripts need JSON
					check(t, err)
					t.Cleanup(func() { kv.Close() })
					return kv
				}
				part.run(t, open(i), open(i+1))
			})
		})
	}
}
