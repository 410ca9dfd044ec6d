package node_test

import (
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The command arrives before the failure detector has noticed the crash.
func TestFewerVotersRightAfterCrash(t *testing.T) {
	t.Parallel()
	for crashed, name := range []string{"s1", "s2", "s3"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 3})
				c.CreateStrong("st", 3)
				nodetest.Settle(10 * time.Second)
				m := all[(crashed+1)%3]
				all[crashed].Crash()
				mustPut(t, open(t, m, "st"), "before", "1", nil)
				set := &client.Call{Op: client.OpSetVoters, Keyspace: "st", Spec: &client.KeyspaceSpec{Name: "st", Voters: 1}}
				if _, err := m.Client(nil).Call(within(t, time.Minute), set); err != nil {
					t.Fatal(err)
				}
				nodetest.AwaitVoters(t, "st", 1, m)
				mustPut(t, open(t, m, "st"), "after", "1", nil)
			})
		})
	}
}
