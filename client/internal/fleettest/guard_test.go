package fleettest

import (
	"errors"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestGuardWithoutTokenFails(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		m := c.Form(nodetest.Shape{Servers: 1})[0]
		c.CreateStrong("jobs", 1)
		_, err := valueOf(open(m).Keyspace(t.Context(), "jobs")).Put(t.Context(), "k", nil, &client.PutOptions{Guard: client.LockToken{Lock: "free"}})
		if !errors.Is(err, client.ErrNotHeld) {
			t.Errorf("got %v, want ErrNotHeld", err)
		}
	})
}
