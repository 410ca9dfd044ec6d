//go:build integration

package consul

import (
	"testing"
	"time"

	kvconsul "github.com/kvtools/consul"
	"github.com/kvtools/valkeyrie/store"
	"github.com/kvtools/valkeyrie/testsuite"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
)

// TestValkeyrie runs before the parallel tests. The suite has TTLs and timeouts of a few
// seconds, which it could miss while PostgreSQL, Traefik and Prometheus start.
func TestValkeyrie(t *testing.T) {
	forEachProduct(t, func(t *testing.T, p testbed.Product) {
		c, err := shared[p]()
		check(t, err)
		var stores []store.Store
		for _, n := range c.Nodes {
			s, err := kvconsul.New(t.Context(), []string{n.HTTP()}, &kvconsul.Config{ConnectionTimeout: 3 * time.Second})
			check(t, err)
			stores = append(stores, s)
		}
		// The parts use different keys and mostly wait, so they run at the same time.
		for name, part := range map[string]func(*testing.T){
			"Common": func(t *testing.T) { testsuite.RunTestCommon(t, stores[0]) },
			"Atomic": func(t *testing.T) { testsuite.RunTestAtomic(t, stores[1]) },
			"Watch": func(t *testing.T) {
				if p == testbed.Consul {
					t.Skip("fails on Consul, which does not report a put of an unchanged value")
				}
				testsuite.RunTestWatch(t, stores[2])
			},
			"Lock":    func(t *testing.T) { testsuite.RunTestLock(t, stores[1]) },
			"LockTTL": func(t *testing.T) { testsuite.RunTestLockTTL(t, stores[1], stores[2]) },
			"TTL":     func(t *testing.T) { testsuite.RunTestTTL(t, stores[0], stores[2]) },
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				part(t)
			})
		}
	})
}
