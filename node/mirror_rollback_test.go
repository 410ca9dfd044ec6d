package node_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The server's disk is rolled back by three puts that the agent's mirror has already
// received. The mirror must detect the divergence and resync.
func TestReadOnlyReplicaResyncsAfterRollback(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		keys  []string // put after the rollback, while the agent is unreachable
		check bool     // compare the replicas before the audit is due
	}{
		{name: "the replica is ahead"},
		{name: "only the values differ", keys: []string{"a", "b", "c"}},
		{name: "other keys", keys: []string{"w", "x", "y", "z"}},
		{name: "keyspace check", keys: []string{"a", "b", "c"}, check: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				all := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
				server, agent := all[0], all[1]
				c.CreateStrong("conf", 1)
				put := func(value string, keys ...string) {
					for _, key := range keys {
						mustPut(t, open(t, server, "conf"), key, value, nil)
					}
				}
				inSync := func() error {
					got, want := localEntries(t, agent, "conf"), localEntries(t, server, "conf")
					if st := strongStatus(t, agent, "conf"); st.Role != "copy" || len(want) == 0 || !maps.Equal(got, want) {
						return fmt.Errorf("the agent has %v as %q, want %v", got, st.Role, want)
					}
					return nil
				}
				check := func() client.ReplicaComparison { return must(agent.Node.CompareReplicas(t.Context(), "conf")) }
				put("kept", "kept")
				snapshot := server.Disk.Snapshot()
				put("lost", "a", "b", "c")
				nodetest.AwaitNil(t, inSync)

				server.Stop()
				server.Disk.RollBack(snapshot)
				c.Net.Isolate(agent.Name())
				server.Start()
				if test.check {
					nodetest.Settle(4 * time.Second) // let the first periodic audit finish
				}
				put("new", test.keys...)
				c.Net.Heal()
				if test.check {
					nodetest.AwaitReady(t, all...)
					if got := check(); got.Equal || len(got.ReadOnly) != 1 || !got.ReadOnly[0].Differs {
						t.Errorf("check of a diverged replica: %+v", got)
					}
				}
				if took := nodetest.AwaitNil(t, inSync); took > 30*time.Second {
					t.Errorf("resynced after %v, want at most 30s", took)
				}
				put("later", "a")
				nodetest.AwaitNil(t, inSync)
				if got := check(); !got.Equal || !slices.Equal(got.ReadOnly, []client.ReadOnlyReplica{{Node: agent.Name(), Compared: true}}) {
					t.Errorf("check after the resync: %+v", got)
				}
			})
		})
	}
}

// Writes, deletes, a partition and a restart must not look like a diverged history.
func TestReadOnlyReplicaDoesNotResyncWithoutRollback(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := all[0], all[1]
		c.CreateStrong("conf", 1)
		for i := range 100 {
			switch i {
			case 20:
				c.Net.Isolate(agent.Name())
			case 30:
				c.Net.Heal()
			case 50:
				server.Restart()
			}
			mustPut(t, open(t, server, "conf"), fmt.Sprint(i%17), fmt.Sprint(i), nil)
			must(open(t, server, "conf").Delete(t.Context(), fmt.Sprint(i%7), nil))
			time.Sleep(300 * time.Millisecond)
		}
		var keys []string
		for e, err := range open(t, agent, "_strong").List(t.Context(), "conf~", nil) {
			keys = append(keys, must(e, err).Key)
		}
		if want := []string{"conf~checksums~strong"}; !slices.Equal(keys, want) {
			t.Errorf("got keys %q, want %q and no resync counter", keys, want)
		}
	})
}
