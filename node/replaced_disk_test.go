package node_test

import (
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// replaceWithEarlierIncarnation gives m a new disk and corrects its fast clock, so that
// its new incarnation is lower than its previous one. The new disk has no record of the
// previous incarnation, so only the other nodes can close it. Each incarnation writes an
// ephemeral key to the keyspace "app": "old" and "new".
func replaceWithEarlierIncarnation(t *testing.T, m *nodetest.Machine) {
	t.Helper()
	putEphemeral := func(key string) {
		t.Helper()
		nodetest.Settle(2 * time.Second) // the node links to its peer
		mustPut(t, open(t, m, "app"), key, "", &client.PutOptions{Ephemeral: true})
		nodetest.Settle(time.Second)
	}
	m.Stop()
	m.SkewClock(30 * time.Second)
	m.Start()
	putEphemeral("old")
	m.Crash()
	m.Disk.Wipe()
	m.SkewClock(0)
	m.Start()
	putEphemeral("new")
}

func TestEarlierIncarnationReplacesItsPredecessor(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		ms := c.Form(nodetest.Shape{Agents: 2})
		replaceWithEarlierIncarnation(t, ms[1])
		app := open(t, ms[0], "app")
		nodetest.Await(t, "only the ephemeral key of the running process", func() bool {
			_, errOld := app.Get(t.Context(), "old", nil)
			_, errNew := app.Get(t.Context(), "new", nil)
			return errors.Is(errOld, client.ErrNotFound) && errNew == nil
		})
	})
}

// The remaining node restarts before it has closed the predecessor, and then knows that
// incarnation only from the member directory.
func TestRemovedMemberDoesNotReturnAsItsPredecessor(t *testing.T) {
	t.Parallel()
	removals := map[string]func(t *testing.T, stays, goes *nodetest.Machine){
		"force-leave": func(t *testing.T, stays, goes *nodetest.Machine) {
			nodetest.Settle(time.Second)
			goes.Crash()
			nodetest.AwaitNil(t, func() error { return stays.Node.ForceLeave(t.Context(), goes.Name()) })
		},
		"leave": func(t *testing.T, _, goes *nodetest.Machine) {
			nodetest.Settle(5 * time.Minute)
			if err := goes.Node.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
		},
	}
	for name, remove := range removals {
		t.Run(name, func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				ms := c.Form(nodetest.Shape{Agents: 2})
				stays, goes := ms[0], ms[1]
				replaceWithEarlierIncarnation(t, goes)
				stays.Restart()
				remove(t, stays, goes)
				stays.Restart()
				nodetest.Settle(5 * time.Minute)
				if m := listedMember(t, stays, goes.Name()); m.Name != "" {
					t.Errorf("the removed member is listed again: %+v", m)
				}
			})
		})
	}
}
