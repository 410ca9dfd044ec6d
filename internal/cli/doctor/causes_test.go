package doctor

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// loseVoter makes the Raft groups report a problem with one server.
func (e *Survey) loseVoter(code problem.Code, state string, servers ...string) {
	h := &client.Health{SeenBy: "n1", Groups: []client.GroupHealth{{}}}
	h.Problems = []client.HealthProblem{{Kind: string(code), Servers: servers, Problem: "voters are missing", Action: "meshkv decommission"}}
	for _, name := range servers {
		h.Groups[0].Replicas = append(h.Groups[0].Replicas, client.ReplicaHealth{Server: name, Voter: true, State: state})
	}
	e.Cluster.Health = h
}

// diverge makes two nodes report that their replicas of a keyspace differ.
func diverge(keyspace string, a, b *Node) {
	for _, p := range [][2]*Node{{a, b}, {b, a}} {
		st := &p[0].NodeStatus
		st.Keyspaces = append(st.Keyspaces, client.KeyspaceStatus{Name: keyspace, Divergences: []client.DivergenceStatus{{Peer: p[1].Name}}})
		p[0].report(problem.Problem{Code: problem.Diverged, Subject: keyspace, Cause: "differs", Fix: "meshkv diff"})
	}
}

func (n *Node) refuse(peer string) {
	n.report(problem.Problem{Code: problem.Clock, Nodes: []string{n.Name, peer}, Cause: "this node refuses " + peer})
}

// crash is like stop, for nodes that have announced nothing and send no packets.
func crash(nodes []Node, count int) {
	stop(nodes, count)
	for i := len(nodes) - count; i < len(nodes); i++ {
		nodes[i].Stopped = false
		for _, o := range nodes[:len(nodes)-count] {
			delete(o.NodeStatus.Diagnosis.Heard, nodes[i].Name)
		}
	}
}

func TestSymptomsHaveTheirCause(t *testing.T) {
	full := problem.Problem{Code: problem.DiskFull, Cause: "full"}
	for _, c := range []struct {
		name string
		do   func(e *Survey, n []Node)
		want []string // "CODE NODES" or "CODE NODES < CAUSE"
	}{
		{"a full disk", func(e *Survey, n []Node) {
			n[0].report(full)
			n[0].NodeStatus.Storage.Lag = time.Minute
			e.machine.err = errors.New("no space left on device")
			diverge("config", &n[0], &n[1])
			diverge("locks~strong", &n[0], &n[2])
			e.loseVoter(problem.Voter, "behind", "n1")
		}, []string{"voter n1 < disk_full", "disk_full n1", "disk_unwritable n1 < disk_full", "replica_behind n1 < disk_full"}},
		{"a hung disk", func(_ *Survey, n []Node) {
			n[1].NodeStatus.Storage.Lag = time.Minute
			n[1].report(problem.Problem{Code: problem.RaftStalled, Cause: "pending"})
			diverge("config", &n[0], &n[1])
		}, []string{"disk_slow n2", "replica_behind n2 < disk_slow", "raft_stalled n2 < disk_slow"}},
		{"a low disk that still stores writes explains no divergence", func(_ *Survey, n []Node) {
			n[0].report(full)
			diverge("config", &n[0], &n[1])
		}, []string{"disk_full n1", "diverged n1,n2"}},
		{"a full disk explains no divergence between others", func(_ *Survey, n []Node) {
			n[0].report(full)
			n[0].NodeStatus.Storage.Lag = time.Minute
			diverge("config", &n[1], &n[2])
		}, []string{"disk_full n1", "diverged n2,n3"}},
		{"a stopped server", func(e *Survey, n []Node) {
			stop(n, 1)
			e.loseVoter(problem.Voter, "unreachable", "n5")
			n[1].report(problem.Problem{Code: problem.Seed, Subject: n[4].Addr, Cause: "nothing listens there"})
			n[1].report(problem.Problem{Code: problem.Seed, Subject: "192.0.2.1:7950", Cause: "no answer"})
		}, []string{"gone n5", "voter n5 < gone", "seed n2 < gone", "seed n2"}},
		{"a quorum that is lost for two reasons", func(e *Survey, n []Node) {
			stop(n, 1)
			e.loseVoter(problem.Majority, "wiped", "n4")
			e.Cluster.Health.Problems[0].Servers = []string{"n4", "n5"}
		}, []string{"gone n5", "majority n4,n5"}},
		{"a full disk does not explain lost Raft state", func(e *Survey, n []Node) {
			n[3].report(full)
			e.loseVoter(problem.Voter, "wiped", "n4")
		}, []string{"voter n4", "disk_full n4"}},
		{"two wrong clocks", func(e *Survey, n []Node) {
			n[3].clockOffset, n[4].clockOffset = 2*time.Hour, -2*time.Hour
			for i := range 3 {
				sever(&n[i], &n[3])
				sever(&n[i], &n[4])
			}
			sever(&n[0], &n[1])
			e.loseVoter(problem.Voter, "unreachable", "n4")
		}, []string{"clock n5", "clock n4", "voter n4 < clock", "firewall n1,n2"}},
		{"doctor runs at the node with the wrong clock", func(e *Survey, n []Node) {
			n[0].clockOffset = -2 * time.Hour
			n[0].report(problem.Problem{Code: problem.Seed, Subject: n[1].Addr, Cause: "refused"})
			e.loseVoter(problem.HealthUnknown, "")
		}, []string{"clock n1", "health_unknown  < clock", "seed n1 < clock"}},
		{"a small skew explains nothing", func(e *Survey, n []Node) {
			n[3].clockOffset = 3 * time.Second
			sever(&n[0], &n[3])
			e.loseVoter(problem.Voter, "unreachable", "n4")
		}, []string{"clock n4", "voter n4 < firewall", "firewall n1,n4"}},
		{"a skew of minutes explains nothing", func(_ *Survey, n []Node) {
			n[3].clockOffset = 6 * time.Minute
			sever(&n[0], &n[3])
		}, []string{"clock n4", "firewall n1,n4"}},
		{"a low disk does not make a voter unreachable", func(e *Survey, n []Node) {
			n[3].report(full)
			sever(&n[0], &n[3])
			e.loseVoter(problem.Voter, "unreachable", "n4")
		}, []string{"voter n4 < firewall", "firewall n1,n4", "disk_full n4"}},
		{"half of the clocks", func(_ *Survey, n []Node) {
			stop(n, 1)
			n[2].clockOffset, n[3].clockOffset = time.Hour, time.Hour
			sever(&n[0], &n[3])
		}, []string{"clock n1,n2,n3,n4", "gone n5"}},
		{"a refused node that has failed, and one that has crashed", func(e *Survey, n []Node) {
			crash(n, 2)
			n[0].refuse("n4")
			n[1].refuse("n4")
			e.loseVoter(problem.Voter, "unreachable", "n4")
		}, []string{"clock n4", "gone n4 < clock", "gone n5", "voter n4 < clock"}},
		{"a refused node that no warning names", func(_ *Survey, n []Node) {
			crash(n, 2)
			n[0].NodeStatus.Diagnosis.Heard["n5"] = time.Second
			for i := range 3 {
				n[i].refuse("n4")
			}
		}, []string{"clock n4,n5", "gone n4 < clock", "gone n5 < clock"}},
		{"a refused node in a cluster of version 0.5", func(_ *Survey, n []Node) {
			n[4].setUnreachable()
			n[4].Inc, n[4].APIAddr = "0000000000000000", "127.0.0.1:7951"
			for i := range 4 {
				n[i].report(problem.Problem{Code: problem.Clock, Cause: "this node refuses n5"})
			}
		}, []string{"clock n5"}},
		{"a measured clock hides no refusal", func(_ *Survey, n []Node) {
			n[3].clockOffset = -time.Minute
			n[4].setUnreachable()
			n[0].refuse("n5")
			n[1].refuse("n5")
		}, []string{"clock n4", "clock n5"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := healthy(5)
			c.do(e, e.Nodes)
			var got []string
			for _, f := range e.Findings(Diagnose(e)) {
				got = append(got, strings.TrimSuffix(fmt.Sprintf("%s %s < %s", f.Code, strings.Join(f.Nodes, ","), f.CausedBy), " < "))
				if f.CausedBy != "" && f.CausedBy != problem.Gone && strings.Contains(f.Action, "meshkv ") {
					t.Errorf("%s is caused by %s, but suggests %q", f.Code, f.CausedBy, f.Action)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestTextShowsSymptomsUnderTheirCause(t *testing.T) {
	e := healthy(9)
	for i := range 8 { // more than Summarize keeps
		e.Nodes[i].report(problem.Problem{Code: problem.DiskFull, Cause: "full"})
	}
	for _, i := range []int{0, 7} {
		e.Nodes[i].NodeStatus.Storage.Lag = time.Minute
		diverge(fmt.Sprintf("ks%d~strong", i), &e.Nodes[i], &e.Nodes[8])
	}
	var out strings.Builder
	NewReport(e, Diagnose(e), nil).WriteText(&out, io.Discard)
	for _, want := range []string{
		"on n1, or make the disk larger\n  symptom: n1 is out of sync with its peers until its disk stores writes again, and may serve stale values of ks0 (according to n1, n9, just now)\nthe disk of n2",
		"lists every finding\n  symptom: n8 is out of sync",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got:\n%swant %q", out.String(), want)
		}
	}
}

func TestIsolatedMemberIsNotTakenForStopped(t *testing.T) {
	e := healthy(3)
	crash(e.Nodes, 1)
	e.Nodes[2].Status = client.MemberFailed
	e.Nodes[0].NodeStatus.Diagnosis.Heard["n3"] = time.Second
	e.Nodes[0].report(problem.Problem{Code: problem.Member, Subject: "n3", Cause: "no link to n3, though it answers pings"})
	all := Diagnose(e)
	if len(all) != 1 || !strings.HasPrefix(all[0].Fix, "open TCP port") {
		t.Errorf("got %v, want only advice to open the port", all)
	}
}
