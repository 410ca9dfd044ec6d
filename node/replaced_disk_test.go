package node_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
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

// A server that was replaced starts again while its replacement is stopped. It must not
// take back the name or the vote, even if the cluster has no quorum to decide that.
func TestReplacedServerStaysOut(t *testing.T) {
	t.Parallel()
	for _, quorum := range []bool{true, false} {
		t.Run(fmt.Sprint("quorum=", quorum), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				ms := c.Form(nodetest.Shape{Servers: 3, Secured: true})
				s1, s2, retired := ms[0], ms[1], ms[2]
				retired.Stop()
				replacement := c.NewMachineOn(c.Net.Host("replacement"), node.Config{Name: "s3", Join: []string{s1.JoinAddr(true)}})
				replacement.Start()
				nodetest.AwaitReady(t, s1, s2, replacement)
				nodetest.AwaitVoters(t, "_system", 3, s1, s2, replacement)
				replacement.Stop()
				if !quorum {
					s2.Stop()
				}
				nodetest.Settle(25 * time.Second)

				retired.Start()
				nodetest.Settle(25 * time.Second)
				if retired.Running() || !errors.Is(retired.Node.Err(), client.ErrConflict) {
					t.Fatalf("the retired server: running %v, error %v; want a conflict", retired.Running(), retired.Node.Err())
				}
				if err := retired.TryStart(); !errors.Is(err, client.ErrConflict) {
					t.Fatalf("its next start: got %v, want a conflict", err)
				}
				replacement.Start()
				if !quorum {
					s2.Start()
				}
				nodetest.AwaitVoters(t, "_system", 3, s1, s2, replacement)

				// The error's advice makes the retired machine a replacement in turn.
				replacement.Stop()
				if err := os.RemoveAll(filepath.Join(retired.Disk.Dir, "strong")); err != nil {
					t.Fatal(err)
				}
				retired.Start()
				nodetest.AwaitReady(t, s1, s2, retired)
				nodetest.AwaitVoters(t, "_system", 3, s1, s2, retired)
			})
		})
	}
}
