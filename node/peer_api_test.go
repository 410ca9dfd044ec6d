package node

import (
	"net/http/httptest"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Every agent with an etcd or Consul endpoint keeps a connection to a server open.
func TestServerAcceptsHundredsOfAgents(t *testing.T) {
	t.Parallel()
	const agents = 300
	if connlimit.OfProcess().Peers < agents {
		t.Skip("the limit on open files is too low")
	}
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes := startPair(t, network)
		for range agents {
			defer must(nodes[1].mesh.DialAPI(t.Context(), "n0")).Close()
		}
		synctest.Wait()
		if got := nodes[0].serve.members.ConnUsage().Clients.Open; got < agents {
			t.Errorf("the node serves %d connections, want %d", got, agents)
		}
	})
}

// An ordered replica stays current without asking for the leader, whether or not there are writes.
func TestOrderedReplicaOnlyPolls(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes := startedAll(t, network,
			Config{DataDir: t.TempDir(), Server: true, BootstrapServers: []string{"n0"}}, Config{Durability: DurabilityMemory})
		server, agent := nodes[0], nodes[1]
		createStrong(t, server, "s")
		agent.KeepOrderedReplica("s")
		await(t, "the agent has an ordered replica", func() bool { return agent.ordered.Follower("s") != nil })
		time.Sleep(5 * time.Second)
		questions := func() string {
			page := httptest.NewRecorder()
			server.serve.members.Metrics().ServeHTTP(page, httptest.NewRequest("GET", "/metrics", nil))
			return regexp.MustCompile(`meshkv_api_requests_total{code="ok",op="admin",transport="native"} \d+`).FindString(page.Body.String())
		}
		before := questions()
		for i := range 100 {
			if i > 50 && i%7 == 0 {
				must(server.StrongCall(t.Context(), "s", &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "k"}}}}}))
			}
			time.Sleep(110 * time.Millisecond)
			if c := agent.StrongContact("s"); !c.HasLeader || c.Age > 2*time.Second {
				t.Fatalf("step %d: got %+v, want a current replica", i, c)
			}
		}
		if after := questions(); before == "" || after != before {
			t.Errorf("questions for the leader: from %q to %q, want no further ones", before, after)
		}
	})
}
