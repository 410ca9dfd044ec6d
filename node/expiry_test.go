package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// After a restart, a node knows a failed member only from that member's directory record.
// The record must tell it that the member supports expiry changes.
func TestExpireAfterRestartWithFailedMember(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 3})
		a1, a2 := all[0], all[1]
		a1.Config.Join = []string{a2.JoinAddr(false)}
		nodetest.Settle(5 * time.Second)
		for _, m := range all {
			m.Stop()
		}
		a1.Start()
		a2.Start()
		nodetest.AwaitNil(t, func() error {
			ks, err := a1.Node.Keyspace(t.Context(), "sessions")
			if err == nil {
				_, err = ks.Put(t.Context(), "key", nil, nil)
			}
			if err == nil {
				_, err = client.Expire(t.Context(), ks, "key", time.Hour)
			}
			return err
		})
	})
}
