package node_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// strongStatus returns the status of a node's Raft replica or mirror of a strong
// keyspace, or the zero value if it has neither.
func strongStatus(t *testing.T, n *nodetest.Machine, keyspace string) client.StrongStatus {
	t.Helper()
	for _, s := range statusOf(t, n).Strong {
		if s.Name == keyspace {
			return s
		}
	}
	return client.StrongStatus{}
}

// localEntries lists a strong keyspace with a local read. It returns the value and
// version of each key, or nil on error.
func localEntries(t *testing.T, n *nodetest.Machine, keyspace string) map[string]string {
	t.Helper()
	ks := open(t, n, keyspace)
	all := make(map[string]string)
	for e, err := range ks.List(t.Context(), "", &client.ListOptions{Local: true}) {
		if err != nil {
			return nil
		}
		all[e.Key] = fmt.Sprintf("%s %v", e.Value, e.Version)
	}
	return all
}

// awaitMirror waits until the node has opened its mirror of the keyspace "conf".
func awaitMirror(t *testing.T, n *nodetest.Machine) (mirror client.Keyspace) {
	t.Helper()
	nodetest.AwaitNil(t, func() (err error) {
		mirror, err = n.Node.Lookup("conf~strong")
		return err
	})
	return mirror
}

// A node without a Raft replica holds a mirror. The mirror follows the keyspace,
// supports watches, serves local reads while all servers are down, and survives a
// restart.
func TestMirrorOnANodeWithoutReplica(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "conf")
		ks := openStrong(t, agent.Node, "conf")
		want := make(map[string]string)
		for i := range 40 {
			key := fmt.Sprint("key", i%30)
			if i%3 == 2 {
				mustDelete(t, ks, key)
				delete(want, key)
				continue
			}
			v, err := ks.Put(ctx, key, []byte(fmt.Sprint(i)), nil)
			if err != nil {
				t.Fatal(err)
			}
			want[key] = fmt.Sprintf("%d %v", i, v)
		}
		mirror := awaitMirror(t, agent)
		w := mustWatch(t, mirror, "", nil)
		if _, err := ks.Put(ctx, "last", []byte("x"), nil); err != nil {
			t.Fatal(err)
		}
		if err := nextOf(t, w, func(ev client.Event) bool { return ev.Type == client.EventPut && ev.Entry.Key == "last" }); err != nil {
			t.Fatal(err)
		}
		mustDelete(t, ks, "last")
		nodetest.Await(t, "the mirror has the servers' data", func() bool { return maps.Equal(localEntries(t, agent, "conf"), want) })
		nodetest.Await(t, "all nodes report the same revision and a known age", func() bool {
			have := strongStatus(t, agent, "conf")
			steady := have.Role == "copy" && have.Behind == 0 && have.Age >= 0 && have.Age < 30*time.Second
			roles := make(map[string]int)
			for _, s := range servers { // a server may learn of the last change later than the agent, and any of them may lead
				st := strongStatus(t, s, "conf")
				roles[st.Role]++
				steady = steady && st.Leader != "" && st.Age >= 0 && st.Revision == have.Revision
			}
			return steady && roles["leader"] == 1 && roles["follower"] == 2
		})
		if _, err := mirror.Put(ctx, "k", nil, nil); !errors.Is(err, client.ErrDenied) {
			t.Errorf("put to the mirror: %v", err)
		}
		infos, err := agent.Node.Keyspaces(ctx)
		if err != nil || len(infos) != 1 || infos[0].Name != "conf" {
			t.Errorf("keyspaces: %+v, %v", infos, err)
		}
		second := cluster.Start(node.Config{Name: "kept", Join: []string{agent.Node.MeshAddr()}})
		nodetest.Await(t, "the second agent has a mirror", func() bool { // check Lookup too, because a server could answer the list
			_, err := second.Node.Lookup("conf~strong")
			return err == nil && maps.Equal(localEntries(t, second, "conf"), want)
		})
		for _, s := range servers {
			s.Stop()
		}
		nodetest.Await(t, "linearizable reads fail and local reads succeed", func() bool {
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			_, err := ks.Get(short, "key0", nil)
			return err != nil && maps.Equal(localEntries(t, agent, "conf"), want)
		})
		nodetest.Await(t, "the age of the mirror increases", func() bool { return strongStatus(t, agent, "conf").Age > 2*time.Second })
		nodetest.Await(t, "the second agent serves its mirror", func() bool { return maps.Equal(localEntries(t, second, "conf"), want) })
		agent.Stop()
		second.Restart() // no other node is left to sync from
		nodetest.Await(t, "the mirror is restored from disk", func() bool { return maps.Equal(localEntries(t, second, "conf"), want) })
	})
}

// Servers hold a mirror only while some node without a Raft replica needs it.
func TestMirrorIsReleasedWithoutReaders(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "conf")
		held := func(n *nodetest.Machine) bool {
			_, err := n.Node.Lookup("conf~strong")
			return err == nil
		}
		nodetest.Await(t, "servers feed mirrors", func() bool { return held(servers[0]) && held(servers[1]) && held(servers[2]) })
		if err := agent.Node.LeaveKeyspace(ctx, "conf", false); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "all nodes have released the mirror", func() bool {
			return !held(agent) && !held(servers[0]) && !held(servers[1]) && !held(servers[2])
		})
		mustJoin(t, agent, "conf")
		nodetest.Await(t, "all nodes hold the mirror again", func() bool { return held(agent) && held(servers[0]) && held(servers[1]) && held(servers[2]) })
		if st, err := agent.Node.Status(ctx); err != nil || len(st.Warnings) > 0 {
			t.Errorf("warnings %q, %v", st.Warnings, err)
		}
		if err := agent.Node.Leave(ctx); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the servers release their mirrors", func() bool { return !held(servers[0]) && !held(servers[1]) && !held(servers[2]) })
	})
}

// Two mirrors that have never synced with a server are equal, because both are empty.
// They must not conclude that the keyspace is empty.
func TestUnsyncedMirrorServesNoReads(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		server := startInMemory(cluster, node.Config{Name: "s", Server: true, BootstrapServers: []string{"s"}})
		var agents []*nodetest.Machine
		for _, name := range []string{"a", "b"} {
			agents = append(agents, startInMemory(cluster, node.Config{Name: name, Keyspaces: []string{"other"}, Join: []string{server.Node.MeshAddr()}}))
		}
		createStrong(t, server.Node, "conf", 1)
		if _, err := open(t, server, "conf").Put(ctx, "key", []byte("value"), nil); err != nil {
			t.Fatal(err)
		}
		get := func(n *nodetest.Machine) error {
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			_, err := open(t, n, "conf").Get(short, "key", &client.GetOptions{Local: true})
			return err
		}
		nodetest.Await(t, "both agents can read through the server", func() bool { return get(agents[0]) == nil && get(agents[1]) == nil })
		cluster.Net.Partition([]string{"s"}, []string{"a", "b"})
		for _, n := range agents {
			mustJoin(t, n, "conf")
		}
		for _, n := range agents {
			awaitMirror(t, n)
		}
		for end := time.Now().Add(5 * time.Second); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
			if err := get(agents[0]); errors.Is(err, client.ErrNotFound) {
				t.Fatalf("get of a key that exists: %v", err)
			}
		}
		cluster.Net.Heal()
		nodetest.Await(t, "the mirror is synced", func() bool { return strongStatus(t, agents[0], "conf").Role == "copy" })
		if err := get(agents[0]); err != nil {
			t.Errorf("get from the mirror: %v", err)
		}
	})
}
