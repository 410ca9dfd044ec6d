//go:build integration && linux

package redis

import (
	"context"
	"sync"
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
					patient := &patientStore{Store: kv}
					t.Cleanup(func() { patient.Close() })
					return patient
				}
				part.run(t, open(i), open(i+1))
			})
		})
	}
}

// A patientStore lets a Delete finish although its test has ended. The suite deletes a key in
// a goroutine, and ends the test at the watch event, which can precede the reply.
type patientStore struct {
	store.Store
	deleting sync.RWMutex
}

func (s *patientStore) Delete(ctx context.Context, key string) error {
	s.deleting.RLock()
	defer s.deleting.RUnlock()
	return s.Store.Delete(context.WithoutCancel(ctx), key)
}

func (s *patientStore) Close() error {
	s.deleting.Lock()
	defer s.deleting.Unlock()
	return s.Store.Close()
}
