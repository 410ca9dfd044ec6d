package node_test

import (
	"cmp"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An isolated node stops within its deadline, despite a stuck request, an open session
// and an unsent write.
func TestShutdownHasOneDeadline(t *testing.T) {
	for _, timeout := range []time.Duration{0, 3 * time.Second} {
		t.Run(fmt.Sprint(timeout), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				a1 := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) {
					cfg.ShutdownTimeout, cfg.Durability = timeout, node.DurabilityMemory
				}})[1]
				c.CreateStrong("locks", 1)
				locks, err := a1.Node.Strong(t.Context(), "locks")
				if err == nil {
					_, err = locks.Lock(t.Context(), "lock", nil) // opens a session
				}
				if err != nil {
					t.Fatal(err)
				}
				slow, err := a1.Host.DialTCP(t.Context(), a1.Node.APIAddr())
				if err != nil {
					t.Fatal(err)
				}
				defer slow.Close()
				fmt.Fprint(slow, "PUT /v1/kv/cfg/key HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nhalf")
				ks := open(t, a1, "cfg")
				nodetest.Settle(time.Second)
				c.Net.Isolate("a1")
				mustPut(t, ks, "unsent", "", nil)

				start := time.Now()
				a1.Stop()
				if took, limit := time.Since(start), cmp.Or(timeout, node.DefaultShutdownTimeout); took > limit {
					t.Errorf("stopped after %v, want at most %v", took, limit)
				}
			})
		})
	}
}
