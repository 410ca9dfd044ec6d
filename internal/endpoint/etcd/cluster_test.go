package etcd_test

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/meshkv/meshkv/internal/endpoint/etcd"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// get returns the status and the body of a GET request.
func get(t *testing.T, c *http.Client, url string) (int, string) {
	t.Helper()
	answer, err := c.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		t.Fatal(err)
	}
	return answer.StatusCode, strings.TrimSpace(string(body))
}

// Patroni rejects a member whose term is lower than one that it has seen, and looks up the
// leader in the member list.
func TestFailover(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 3, Agents: 1})
		leader, followers := byRole(t, servers)
		before, err := pb.NewMaintenanceClient(leader.ClientConn).Status(t.Context(), &pb.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		leader.machine.Crash()
		var term uint64
		nodetest.Await(t, "there is a new leader", func() bool {
			info, err := followers[0].machine.Node.StrongInfo(t.Context(), watchSpace)
			term = info.Term
			return err == nil && info.Leader != "" && term > before.RaftTerm
		})
		if out, err := pb.NewClusterClient(followers[0].ClientConn).MemberList(t.Context(), &pb.MemberListRequest{}); err != nil || out.Header.RaftTerm != term {
			t.Errorf("member list: got %v, %v; want term %d", out.GetHeader(), err, term)
		}
		for _, e := range []*endpoint{followers[1], agents[0]} {
			if out, err := pb.NewKVClient(e.ClientConn).Range(t.Context(), &pb.RangeRequest{Key: []byte("a")}); err != nil || out.Header.RaftTerm != term {
				t.Errorf("range at %s: got %v, %v; want term %d", e.machine.Name(), out, err, term)
			}
		}

		nodetest.Settle(time.Minute) // until the old leader counts as failed
		list, err := pb.NewClusterClient(agents[0].ClientConn).MemberList(t.Context(), &pb.MemberListRequest{})
		if err != nil || len(list.Members) != 4 {
			t.Fatalf("got %v, %v; want three servers and the agent", list, err)
		}
		if !slices.ContainsFunc(list.Members, func(m *pb.Member) bool { return m.ID == before.Leader && len(m.ClientURLs) == 1 }) {
			t.Errorf("the dead server is missing from %v", list.Members)
		}
	})
}

func TestHealthChecks(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 3, Agents: 1})
		check := func(quorum bool) {
			for _, e := range []*endpoint{servers[0], agents[0]} {
				for _, c := range []struct {
					path, body  string
					needsQuorum bool
				}{
					{"/livez", "ok", false},
					{"/livez?verbose", "[+]serializable_read ok\nok", false},
					{"/readyz", "ok", true},
					{"/readyz/linearizable_read", "ok", true},
					{"/readyz?exclude=linearizable_read", "ok", false},
					{"/health", `{"health":"true","reason":""}`, true},
					{"/health?serializable=true", `{"health":"true","reason":""}`, false},
				} {
					code, body := get(t, e.http, e.url+c.path)
					if healthy := quorum || !c.needsQuorum; healthy && (code != 200 || body != c.body) || !healthy && code != 503 {
						t.Errorf("%s at %s, quorum %t: %d %s", c.path, e.machine.Name(), quorum, code, body)
					}
				}
				if out, err := healthpb.NewHealthClient(e).Check(t.Context(), &healthpb.HealthCheckRequest{}); out.GetStatus() != healthpb.HealthCheckResponse_SERVING {
					t.Errorf("gRPC health check: %v, %v", out, err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if out, err := pb.NewMaintenanceClient(e.ClientConn).Status(ctx, &pb.StatusRequest{}); err != nil || (len(out.Errors) == 0) != quorum || (out.Leader != 0) != quorum {
					t.Errorf("status at %s, quorum %t: %v, %v", e.machine.Name(), quorum, out, err)
				}
				ctx = metadata.AppendToOutgoingContext(ctx, rpctypes.MetadataRequireLeaderKey, rpctypes.MetadataHasLeader)
				if _, err := pb.NewKVClient(e.ClientConn).Range(ctx, &pb.RangeRequest{Key: []byte("a")}); quorum && err != nil || !quorum && rpctypes.Error(err) != rpctypes.ErrNoLeader {
					t.Errorf("a read that requires a leader at %s, quorum %t: %v", e.machine.Name(), quorum, err)
				}
			}
		}
		check(true)
		servers[1].machine.Crash()
		servers[2].machine.Crash()
		nodetest.Settle(15 * time.Second)
		check(false)
	})
}

// The nodes of a cluster report one ID, which changes when the cluster is wiped. The lease
// IDs of the new cluster differ too, so that an old client cannot use a new one's lease.
func TestIDsDoNotRepeat(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		grant := func(e *endpoint) *pb.LeaseGrantResponse {
			out, err := pb.NewLeaseClient(e.ClientConn).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 60})
			if err != nil {
				t.Fatal(err)
			}
			return out
		}
		_, server := watchNode(t, cluster, strongNode())
		first := grant(server)
		_, agent := watchNode(t, cluster, node.Config{Name: "a1", Join: []string{server.machine.JoinAddr(false)}})
		nodetest.AwaitVoters(t, watchSpace, 1, server.machine, agent.machine)
		if got := grant(agent).Header.ClusterId; got != first.Header.ClusterId {
			t.Errorf("the agent reports cluster %x, the server %x", got, first.Header.ClusterId)
		}
		agent.machine.Stop()
		m := server.machine
		m.Stop()
		m.Disk.Wipe()
		m.Start()
		nodetest.AwaitVoters(t, "_system", 1, m)
		if second := grant(serve(t, m, etcd.Options{})); second.ID == first.ID || second.Header.ClusterId == first.Header.ClusterId {
			t.Errorf("before the wipe: %v; after: %v", first, second)
		}
	})
}
