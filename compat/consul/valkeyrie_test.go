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

func TestValkeyrie(t *testing.T) {
	onBoth(t, func(t *testing.T, c *testbed.Cluster) {
		var stores []store.Store
		for _, n := range c.Nodes {
			s, err := kvconsul.New(t.Context(), []string{n.HTTP()}, &kvconsul.Config{ConnectionTimeout: 3 * time.Second})
			check(t, err)
			stores = append(stores, s)
		}
		t.Run("Common", func(t *testing.T) { testsuite.RunTestCommon(t, stores[0]) })
		t.Run("Atomic", func(t *testing.T) { testsuite.RunTestAtomic(t, stores[1]) })
		t.Run("Watch", func(t *testing.T) {
			if c.Product == testbed.Consul {
				t.Skip("fails on Consul, which does not report a put of an unchanged value")
			}
			testsuite.RunTestWatch(t, stores[2])
		})
		t.Run("Lock", func(t *testing.T) { testsuite.RunTestLock(t, stores[1]) })
		t.Run("LockTTL", func(t *testing.T) { testsuite.RunTestLockTTL(t, stores[1], stores[2]) })
		t.Run("TTL", func(t *testing.T) { testsuite.RunTestTTL(t, stores[0], stores[2]) })
	})
}
