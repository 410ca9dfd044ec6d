package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// If two nodes publish the placement entry of a keyspace concurrently, the older entry
// may be written last. A server that knows the newer entry must publish it again.
func TestOlderEntryIsReplaced(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "s", HTTP: "off", Server: true, BootstrapServers: []string{"s"}})
		if err := n.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "locks", Mode: "strong"}); err != nil {
			t.Fatal(err)
		}
		awaitEntry := func(what string, ok func(host.Entry) bool) (e host.Entry) {
			t.Helper()
			began := time.Now()
			await(t, what, func() bool {
				var err error
				e, err = n.strong.ReadPublished("locks")
				return err == nil && ok(e)
			})
			if took := time.Since(began); took >= 10*time.Second { // the periodic republication would also fix it, but later
				t.Fatalf("it took %v until %s", took, what)
			}
			return e
		}
		newest := awaitEntry("the keyspace has started", func(e host.Entry) bool { return e.Keyspace.Started })
		older := newest
		older.LogRevision, older.Keyspace = 0, newest.Keyspace.WithoutLog()
		b, err := host.MarshalEntry(older)
		if err == nil {
			_, err = n.system.Strong.Put(t.Context(), "locks", b, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		awaitEntry("the older entry is replaced", func(e host.Entry) bool { return !newest.After(e) })
	})
}

// A newer placement entry may arrive as a hidden sibling of a concurrently written
// older one, in which case it triggers no watch. The node must learn it anyway.
func TestHiddenEntryIsLearned(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		server := started(t, network, Config{Name: "s", HTTP: "off", Server: true, BootstrapServers: []string{"s"}})
		agent := started(t, network, Config{Name: "a", HTTP: "off", Join: []string{server.MeshAddr()}})
		knows := func(e host.Entry) func() bool {
			return func() bool {
				known, ok := agent.strong.Entry("locks")
				return ok && !e.After(known)
			}
		}
		await(t, "the placement table exists", func() bool { return server.strong.Exists(host.System) })
		older := host.Entry{Revision: 1, Cluster: server.strong.PlacementID(), Keyspace: placement.Keyspace{Name: "locks", Removed: true}}
		server.strong.Publish(older)
		await(t, "the agent knows the older entry", knows(older))

		network.Partition([]string{"s"}, []string{"a"})
		newer := older
		newer.Revision++
		server.strong.Publish(newer)
		time.Sleep(5 * time.Millisecond) // the agent's write gets the later timestamp, and hides the server's
		b, err := host.MarshalEntry(older)
		if err == nil {
			_, err = agent.system.Strong.Put(t.Context(), "locks", b, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // the agent's watch has handled its own write
		network.Heal()
		await(t, "the agent knows the newer entry", knows(newer))
	})
}
