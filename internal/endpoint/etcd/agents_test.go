package etcd_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
)

// form starts a cluster in which every node has an etcd endpoint, and waits until the
// agents have their replicas. It returns the endpoints of the servers and of the agents.
func form(t *testing.T, cluster *nodetest.Cluster, shape nodetest.Shape) (servers, agents []*endpoint) {
	t.Helper()
	shape.Configure = func(cfg *node.Config) { cfg.Roles = []string{"etcd=0.0.0.0:2379"} }
	var all []*endpoint
	for _, m := range cluster.Form(shape) {
		all = append(all, serve(t, m, etcd.Options{}))
	}
	cluster.CreateStrong(watchSpace, shape.Servers)
	for _, e := range all[shape.Servers:] {
		nodetest.Await(t, "the agent has an ordered replica", func() bool { return e.machine.Node.StrongContact(watchSpace).Age > 0 })
	}
	return all[:shape.Servers], all[shape.Servers:]
}

// put sets all keys to value in one transaction, and returns its revision.
func (e *endpoint) put(t *testing.T, value string, keys ...string) int64 {
	t.Helper()
	txn := &pb.TxnRequest{}
	for _, key := range keys {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}})
	}
	out, err := pb.NewKVClient(e.ClientConn).Txn(t.Context(), txn)
	if err != nil {
		t.Fatalf("put at %s: %v", e.machine.Name(), err)
	}
	return out.Header.Revision
}

// state returns all keys and the header's revision, read serializably.
func (e *endpoint) state(t *testing.T) string {
	t.Helper()
	out, err := pb.NewKVClient(e.ClientConn).Range(t.Context(), &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true})
	if err != nil {
		t.Fatalf("serializable read at %s: %v", e.machine.Name(), err)
	}
	var text strings.Builder
	for _, kv := range out.Kvs {
		fmt.Fprintf(&text, "%s=%s ", kv.Key, kv.Value)
	}
	return fmt.Sprintf("%s@%d", &text, out.Header.Revision)
}

func (e *endpoint) expectState(t *testing.T, want string) {
	t.Helper()
	if got := e.state(t); got != want {
		t.Errorf("%s has %q, want %q", e.machine.Name(), got, want)
	}
}

func (e *endpoint) awaitState(t *testing.T, want string) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		if got := e.state(t); got != want {
			return fmt.Errorf("%s has %q, want %q", e.machine.Name(), got, want)
		}
		return nil
	})
}

func watchAll(from int64) *pb.WatchCreateRequest {
	return &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from}
}

// byRole splits servers into the keyspace's leader and the others.
func byRole(t *testing.T, servers []*endpoint) (leader *endpoint, followers []*endpoint) {
	t.Helper()
	info, err := servers[0].machine.Node.StrongInfo(t.Context(), watchSpace)
	i := slices.IndexFunc(servers, func(e *endpoint) bool { return e.machine.Name() == info.Leader })
	if err != nil || i < 0 {
		t.Fatalf("no leader: %+v, %v", info, err)
	}
	return servers[i], slices.Delete(slices.Clone(servers), i, i+1)
}

// An agent serves reads and watches while every server is away, also after it has been
// killed, and its watches continue when the servers return.
func TestAgentWithoutServers(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := servers[0], agents[0]
		server.put(t, "1", "a", "b")
		server.put(t, "2", "a")
		nodetest.Settle(time.Second)
		cluster.Net.Isolate("s1")
		var w watcher
		for range 2 {
			agent.expectState(t, "a=2 b=1 @3")
			kv := pb.NewKVClient(agent.ClientConn)
			old := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte("a"), Revision: 2, Serializable: true}}}
			if out, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: []*pb.RequestOp{old}}); err != nil || string(out.Responses[0].GetResponseRange().Kvs[0].Value) != "1" {
				t.Errorf("a transaction that reads an old revision: %v, %v", out, err)
			}
			get := &client.StrongCall{Kind: client.CallProgram, Local: true, Program: &program.Program{Steps: []program.Step{{Op: program.OpGet, Key: "b"}}}}
			if reply, err := agent.machine.Node.StrongCall(t.Context(), watchSpace, get); err != nil || string(reply.Outcome.Results[0].Entries[0].Value) != "1" {
				t.Errorf("a program that reads: %+v, %v", reply, err)
			}
			if _, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); status.Code(err) != codes.Unavailable {
				t.Errorf("a linearizable read: %v", err)
			}
			first := w.stream == nil
			w = watch(t, agent)
			w.create(watchAll(2))
			w.expect("+a +b +a")
			w.send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}})
			if a := w.next(); a.WatchId != -1 || a.Header.Revision != 3 {
				t.Errorf("progress: got %v", a)
			}
			if first {
				if c := agent.machine.Node.StrongContact(watchSpace); c.HasLeader || c.Age < 5*time.Second {
					t.Errorf("contact without a server: %+v", c)
				}
				agent.machine.Crash()
				agent.machine.Start()
				agent = serve(t, agent.machine, etcd.Options{})
				nodetest.Settle(time.Second)
			}
		}
		server.put(t, "3", "c")
		cluster.Net.Heal()
		w.expect("+c")
	})
}

// Watchers at three agents see every revision once, whole and in order, while clients write
// through all agents, links fail and the leader is killed.
func TestWatchesAtThreeAgents(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 3, Agents: 3})
		var watchers []watcher
		for _, a := range agents {
			w := watch(t, a)
			w.create(watchAll(0))
			watchers = append(watchers, w)
		}
		leader, _ := byRole(t, servers)
		rng, last := rand.New(rand.NewPCG(1, 2)), int64(0)
		for i := range 60 {
			writers := agents
			switch {
			case i == 20:
				cluster.Net.Isolate("a3")
			case i == 40:
				cluster.Net.Heal()
				leader.machine.Crash()
				nodetest.Settle(5 * time.Second)
			}
			if i >= 20 {
				writers = agents[:2]
			}
			at, value := writers[rng.IntN(len(writers))], fmt.Sprint(i)
			last = at.put(t, value, "x", "y")
			if got, want := at.state(t), fmt.Sprintf("x=%s y=%s @%d", value, value, last); got != want {
				t.Fatalf("after a put at %s: got %q, want %q", at.machine.Name(), got, want)
			}
		}
		for i, w := range watchers {
			for next := int64(2); next <= last; {
				for pair := range slices.Chunk(w.next().Events, 2) {
					if len(pair) != 2 || string(pair[0].Kv.Key) != "x" || pair[0].Kv.ModRevision != next || pair[1].Kv.ModRevision != next {
						t.Fatalf("agent %d, revision %d: got %v", i+1, next, pair)
					}
					next++
				}
			}
		}
	})
}

// Followers learn of a commit after the leader has acknowledged it.
func TestReadYourWritesAtEveryServer(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, _ := form(t, cluster, nodetest.Shape{Servers: 3})
		for i := range 30 {
			at := servers[i/10]
			if want, got := fmt.Sprintf("k=%d @%d", i, at.put(t, fmt.Sprint(i), "k")), at.state(t); got != want {
				t.Fatalf("at %s: got %q, want %q", at.machine.Name(), got, want)
			}
		}
		// A follower that loses the other servers before it learns of a commit keeps serving.
		_, followers := byRole(t, servers)
		at := followers[0]
		at.put(t, "last", "k")
		cluster.Net.Isolate(at.machine.Name())
		if got := at.state(t); got != "k=29 @31" && got != "k=last @32" {
			t.Errorf("without a quorum: got %q", got)
		}
	})
}

// A server lets only 512 calls of one agent block. Watches block at the agent instead, so
// none of them has to poll.
func TestManyWatchesAtAnAgent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		w := watch(t, agents[0])
		for i := range 600 {
			w.create(&pb.WatchCreateRequest{Key: fmt.Append(nil, i)})
		}
		for range 3 {
			nodetest.Settle(1300 * time.Millisecond)
			servers[0].put(t, "v", "599")
			if acknowledged, got := time.Now(), summary(w.next()); got != "+599" || time.Since(acknowledged) > 10*nodetest.Latency {
				t.Errorf("got %q after %v of virtual time", got, time.Since(acknowledged))
			}
		}
	})
}

// An agent that cannot reach the leader follows another server.
func TestAgentCutOffFromTheLeader(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 3, Agents: 1})
		leader, _ := byRole(t, servers)
		cluster.Net.Block(testnet.Route{From: leader.machine.Name(), To: "a1"})
		cluster.Net.Block(testnet.Route{From: "a1", To: leader.machine.Name()})
		leader.put(t, "1", "k")
		agents[0].awaitState(t, "k=1 @2")
	})
}

// An agent copies the keyspace again if it cannot continue from its revision.
func TestAgentSyncsAgain(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := servers[0], agents[0]
		server.put(t, "1", "a")
		w := watch(t, agent)
		w.create(watchAll(2))
		w.next()

		// The servers compact the changes that the agent has missed.
		cluster.Net.Isolate("a1")
		cluster.Net.Sever("a1", "s1")
		change(t, server.machine.Node, remove("a"))
		server.put(t, "2", "b")
		if _, err := pb.NewKVClient(server.ClientConn).Compact(t.Context(), &pb.CompactionRequest{Revision: 4}); err != nil {
			t.Fatal(err)
		}
		cluster.Net.Heal()
		if a := w.next(); !a.Canceled || a.CompactRevision != 4 {
			t.Errorf("a watch with a gap: got %v", a)
		}
		agent.awaitState(t, "b=2 @4")

		// The servers lose changes that the agent has.
		server.machine.Stop()
		earlier := server.machine.Disk.Snapshot()
		server.machine.Start()
		nodetest.AwaitVoters(t, watchSpace, 1, server.machine, agent.machine)
		agent.put(t, "lost", "c")
		agent.awaitState(t, "b=2 c=lost @5")
		server.machine.Stop()
		server.machine.Disk.RollBack(earlier)
		server.machine.Start()
		nodetest.AwaitVoters(t, watchSpace, 1, server.machine, agent.machine)
		agent.awaitState(t, "b=2 @4")

		// The keyspace is removed.
		nodetest.Settle(time.Second)
		file := filepath.Join(agent.machine.Config.DataDir, "ordered", watchSpace)
		if _, err := os.Stat(file); err != nil {
			t.Fatal(err)
		}
		if err := server.machine.Node.RemoveKeyspace(t.Context(), watchSpace); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "the agent has removed its file", func() bool { _, err := os.Stat(file); return err != nil })
	})
}

// A watch from a revision that is older than the agent's history starts at a server.
func TestWatchFromBeforeTheAgentJoined(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n, server := watchNode(t, cluster, strongNode())
		change(t, n, put("a", "1"), client.TxnOp{Put: &client.TxnPut{Key: "b"}})
		_, agent := watchNode(t, cluster, node.Config{Name: "a1", Join: []string{server.machine.JoinAddr(false)}})
		nodetest.Await(t, "the agent has an ordered replica", func() bool { return agent.machine.Node.StrongContact(watchSpace).Age > 0 })
		w := watch(t, agent)
		w.create(watchAll(1))
		w.expect("+a +b")
		change(t, n, remove("a"))
		w.expect("-a")
	})
}
