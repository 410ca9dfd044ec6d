package doctor

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/model/role"
)

// healthy returns the survey of a healthy cluster of n nodes, named n1, n2 and so on.
func healthy(n int) *Survey {
	e := &Survey{firstNode: "n1", machine: &machine{node: "n1", dir: "/data", syncLatency: time.Millisecond, memory: 8 << 30, available: 4 << 30}}
	for i := range n {
		node := Node{
			Member:  client.Member{Name: fmt.Sprintf("n%d", i+1), Addr: fmt.Sprintf("10.0.0.%d:7950", i+1), Status: client.MemberAlive},
			members: make(map[string]client.Member),
		}
		node.NodeStatus = client.Status{Name: node.Name, Version: "1.0.0", Storage: client.StorageStatus{Path: "/data"}, Diagnosis: &client.Diagnosis{
			MaxFiles: 65536, OpenFiles: 20, DiskFree: 1 << 20, DiskSize: 1 << 30, Heard: make(map[string]time.Duration),
		}}
		e.Nodes = append(e.Nodes, node)
	}
	for i := range e.Nodes {
		for _, other := range e.Nodes {
			m := other.Member
			m.RTT = time.Millisecond
			e.Nodes[i].members[m.Name] = m
			e.Nodes[i].NodeStatus.Diagnosis.Heard[m.Name] = time.Second
		}
	}
	return e
}

// warn adds a warning to the node's status, as a node of version 0.2 or 0.3 reports it.
func (n *Node) warn(cause, text string) {
	n.NodeStatus.Warnings = append(n.NodeStatus.Warnings, text)
	n.NodeStatus.Diagnosis.Causes = append(n.NodeStatus.Diagnosis.Causes, cause)
}

// sever removes the link between two nodes, so that each suspects the other and warns
// about it.
func sever(a, b *Node) {
	for _, p := range [][2]*Node{{a, b}, {b, a}} {
		m := p[0].members[p[1].Name]
		m.Status, m.RTT = client.MemberSuspect, 0
		p[0].members[m.Name] = m
		p[0].warn("member "+m.Name, "no link to "+m.Name)
	}
}

func (n *Node) setUnreachable() {
	n.Err = errors.New("no answer")
	n.NodeStatus, n.members = client.Status{}, nil
}

// stop makes the last count nodes stop cleanly.
func stop(nodes []Node, count int) {
	for i := len(nodes) - count; i < len(nodes); i++ {
		n := &nodes[i]
		n.setUnreachable()
		n.Status, n.Stopped = client.MemberFailed, true
		for _, o := range nodes[:len(nodes)-count] {
			o.members[n.Name] = n.Member
		}
	}
}

func TestDiagnose(t *testing.T) {
	for _, c := range []struct {
		name  string
		nodes int
		do    func(e *Survey, n []Node)
		want  []string // "KIND NODES: substring of the problem | substring of the action"
	}{
		{"all is well", 3, func(*Survey, []Node) {}, nil},
		{"one direction", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			delete(n[2].NodeStatus.Diagnosis.Heard, "n1")
		}, []string{"firewall n1,n3: traffic from n1 does not reach n3, though | from 10.0.0.1 to 10.0.0.3"}},
		{"the other direction", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			n[0].NodeStatus.Diagnosis.Heard["n3"] = time.Minute
		}, []string{"firewall n3,n1: traffic from n3 does not reach n1, though | from 10.0.0.3 to 10.0.0.1"}},
		{"one direction, the far end not asked", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			n[2].setUnreachable()
		}, []string{"firewall n1,n3: it seems that traffic from n1 does not reach n3, though | from 10.0.0.1"}},
		{"the other direction, the far end not asked", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			delete(n[0].NodeStatus.Diagnosis.Heard, "n3")
			n[2].setUnreachable()
		}, []string{"firewall n1,n3: n1 and n3 have no link, though n2 reaches both | in both directions"}},
		{"both directions", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			delete(n[0].NodeStatus.Diagnosis.Heard, "n3")
			delete(n[2].NodeStatus.Diagnosis.Heard, "n1")
		}, []string{"firewall n1,n3: no traffic passes between n1 and n3 | in both directions"}},
		{"TCP alone", 4, func(_ *Survey, n []Node) { sever(&n[0], &n[2]) },
			[]string{"firewall n1,n3: UDP passes between n1 and n3, but TCP does not | open TCP port 7950"}},
		{"nodes of an older version", 4, func(_ *Survey, n []Node) {
			sever(&n[0], &n[2])
			n[0].NodeStatus.Diagnosis, n[0].NodeStatus.Warnings = nil, nil
			n[2].NodeStatus.Diagnosis, n[2].NodeStatus.Warnings = nil, nil
		}, []string{"firewall n1,n3: n1 and n3 have no link | in both directions"}},
		{"a node is down", 3, func(_ *Survey, n []Node) {
			n[2].setUnreachable()
			n[2].Status = client.MemberFailed
			for i := range 2 {
				m := n[i].members["n3"]
				m.Status = client.MemberFailed
				n[i].members["n3"] = m
				n[i].NodeStatus.Diagnosis.Heard["n3"] = time.Minute
			}
			n[0].warn("member n3", "no link to n3")
		}, []string{"gone n3: n3 at 10.0.0.3:7950 does not answer | systemctl start meshkv"}},
		{"this node is cut off", 3, func(_ *Survey, n []Node) {
			stop(n, 2)
			n[1].Stopped, n[2].Stopped = false, false
		}, []string{
			"minority n1: n1 reaches 0 of 2 other members | run 'meshkv doctor' on n2",
			"gone n2: n2 at 10.0.0.2:7950 does not answer | first check from the other side",
			"gone n3: does not answer | first check from the other side",
		}},
		{"this node is cut off, but doctor reaches the others", 3, func(e *Survey, n []Node) {
			for i := 1; i < 3; i++ {
				sever(&n[0], &n[i])
				n[i].Status = client.MemberFailed
			}
			e.Cluster.Health = &client.Health{
				SeenBy:   "n1",
				Problems: []client.HealthProblem{{Kind: "majority", Servers: []string{"n2", "n3"}, Problem: "n1 reaches no quorum", Action: "meshkv recover"}},
				Groups:   []client.GroupHealth{{Replicas: []client.ReplicaHealth{{Server: "n2", State: "unreachable"}, {Server: "n3", State: "unreachable"}}}},
			}
		}, []string{
			"minority n1: n1 reaches 0 of 2 | on n2",
			"majority n2,n3: n1 reaches no quorum | doctor has reached n2, n3, so do not remove or recover",
			"firewall n1,n2: between n1 and n2 | open TCP",
			"firewall n1,n3: between n1 and n3 | open TCP",
		}},
		{"disposable nodes do not make a majority", 5, func(_ *Survey, n []Node) {
			stop(n, 2)
			n[3].Stopped, n[4].Stopped = false, false
			n[1].Roles, n[2].Roles = []string{role.Disposable}, []string{role.Disposable}
		}, []string{"minority n1: 2 of 4 | on n4", "gone n4: not answer | first check", "gone n5: not answer | first check"}},
		{"a minority is advised to remove a member", 3, func(_ *Survey, n []Node) {
			stop(n, 2)
			n[1].Stopped = false
			n[0].report(problem.Problem{Code: problem.InitialSync, Cause: "no source", Fix: "Start n2, or run 'meshkv force-leave n2'"})
		}, []string{"minority n1: 0 of 2 | on n2", "gone n2: not answer | first check", "gone n3: was stopped | start", "keyspace n1: no source | unreachable hosts. Otherwise start n2"}},
		{"the other side has been reaped, except for one member", 3, func(_ *Survey, n []Node) {
			stop(n, 1)
			n[2].Stopped = false
			n[0].report(problem.Problem{Code: problem.Majority, Cause: "no quorum", Fix: "check"})
		}, []string{"gone n3: does not answer | first check from the other side", "majority n1: no quorum | check"}},
		{"a node has forgotten its cluster", 1, func(_ *Survey, n []Node) {
			n[0].NodeStatus.NotReady, n[0].NodeStatus.Uptime = []string{"cut off"}, time.Hour
		}, []string{"not_ready n1: n1 is not ready: cut off | repair the network"}},
		{"two nodes are down", 5, func(_ *Survey, n []Node) {
			stop(n, 2)
			n[3].Stopped = false
		}, []string{"gone n4: does not answer | start its agent", "gone n5: was stopped | start its agent"}},
		{"a node was stopped", 3, func(_ *Survey, n []Node) { stop(n, 1) },
			[]string{"gone n3: n3 at 10.0.0.3:7950 was stopped | on n3). If it is gone permanently: meshkv force-leave n3"}},
		{"many nodes were stopped", 6, func(_ *Survey, n []Node) { stop(n, 4) },
			[]string{"gone n3,n4,n5,n6: 4 members were stopped | start their agents. If"}},
		{"wrong address", 3, func(_ *Survey, n []Node) {
			n[2].warn("not reached", "n1 cannot reach this node")
			n[0].warn("member n3", "n3 does not answer")
		}, []string{"address n3: n3 advertises 10.0.0.3:7950, but n1 cannot | --advertise"}},
		{"a clock is ahead", 3, func(_ *Survey, n []Node) {
			n[1].clockOffset = time.Hour
			n[1].warn("clock", "the clock of this node is off")
		}, []string{"clock n2: the clock of n2 is 1h0m0s ahead of most | on n2 enable time synchronization"}},
		{"a clock is behind", 3, func(_ *Survey, n []Node) { n[0].clockOffset = -time.Minute }, []string{"clock n1: 1m0s behind | on n1"}},
		{"two clocks", 2, func(_ *Survey, n []Node) { n[0].clockOffset = 3 * time.Second }, []string{"clock n1,n2: the clocks of n1 and n2 differ by 3s | on the node whose clock is wrong"}},
		{"a clock that is not known exactly", 3, func(_ *Survey, n []Node) {
			n[0].clockOffset, n[0].clockError = 2*time.Second, 1500*time.Millisecond
		}, nil},
		{"full disk", 3, func(_ *Survey, n []Node) { n[1].warn("disk", "keyspace is full: ...") }, []string{"disk_full n2: 1.0 MiB of 1.0 GiB | /data on n2"}},
		{"slow disk", 3, func(e *Survey, n []Node) {
			n[1].NodeStatus.Storage.Lag = 8 * time.Second
			e.machine.syncLatency = time.Second
		},
			[]string{"disk_slow n2: waited 8s | iostat", "disk_slow n1: takes 1s to sync | iostat"}},
		{"read-only disk, and no node", 0, func(e *Survey, _ []Node) {
			e.machine = &machine{dir: "/data", err: errors.New("read-only file system")}
		},
			[]string{"disk_unwritable : cannot write to /data on this machine: read-only | dmesg"}},
		{"open files", 3, func(_ *Survey, n []Node) {
			n[2].NodeStatus.Diagnosis.MaxFiles = 256
			n[2].warn("descriptors", "240 of 256")
		}, []string{"files n3: limited to 256 open files | LimitNOFILE"}},
		{"memory of the machine", 1, func(e *Survey, _ []Node) { e.machine.available = 100 << 20 }, []string{"memory : 100 MiB of 8.0 GiB | --max-memory"}},
		{"versions", 3, func(_ *Survey, n []Node) { n[1].NodeStatus.Version = "0.1.0" }, []string{"version n1,n2,n3: 0.1.0 (n2), 1.0.0 (n1, n3) | older"}},
		{"node warnings", 3, func(_ *Survey, n []Node) {
			for i := range 2 {
				n[i].warn("majority n3", "no writes to strong keyspaces (locks): their majority is gone, since there is no answer from n3. Start what is down, or repair the network to it")
				n[i].warn("certificate", "the certificate of this node ends on 2030-01-01, and no server has renewed it: start a server")
			}
			n[2].warn("keyspace hosts", "keyspace hosts: differs from n1 since 12:00:00Z: lost; 'meshkv diff' shows the keys")
		}, []string{
			"majority n1,n2: their majority is gone, since there is no answer from n3 | Start what is down",
			"certificate n1: the certificate of n1 ends on 2030-01-01 | start a server",
			"certificate n2: the certificate of n2 ends | start a server",
			"keyspace n3: keyspace hosts: differs from n1 since 12:00:00Z: lost | 'meshkv diff'",
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			e := healthy(c.nodes)
			c.do(e, e.Nodes)
			got := e.Findings(Diagnose(e))
			if len(got) != len(c.want) {
				t.Fatalf("got %d findings, want %d: %+v", len(got), len(c.want), got)
			}
			for i, want := range c.want {
				head, text, _ := strings.Cut(want, ": ")
				problem, action, _ := strings.Cut(text, " | ")
				f := got[i]
				if f.Code == "" || f.Nodes == nil {
					t.Errorf("got %#v, want a code and a list of nodes", f)
				}
				if f.Kind+" "+strings.Join(f.Nodes, ",") != head || !strings.Contains(f.Problem, problem) || !strings.Contains(f.Action, action) {
					t.Errorf("got %+v, want %s", f, want)
				}
			}
		})
	}
}

func TestDoctorSummarizesFailedMembers(t *testing.T) {
	e := healthy(40)
	for i := 1; i < len(e.Nodes); i++ {
		n := &e.Nodes[i]
		n.Status = client.MemberFailed
		n.setUnreachable()
		e.Nodes[0].members[n.Name] = n.Member
	}
	got := e.Findings(Diagnose(e))[1:] // the first says that n1 may be cut off
	if len(got) != 1 || len(got[0].Nodes) != 39 || len(fmt.Sprint(got[0].Problem, got[0].Action)) > 400 || !strings.Contains(got[0].Action, "force-leave --failed") {
		t.Errorf("got %+v, want one short finding about 39 members", got)
	}
	e.Nodes[1].Status = client.MemberSuspect
	if got := e.Findings(Diagnose(e))[1]; strings.Contains(got.Action, "force-leave") {
		t.Errorf("got %+v, want no command that would skip the suspect member", got)
	}
}

// report adds a problem to the node's status, as a current node reports it.
func (n *Node) report(p problem.Problem) {
	n.warn(problem.Name(p), p.String())
	n.NodeStatus.Diagnosis.Problems = append(n.NodeStatus.Diagnosis.Problems, p)
}

func TestFixWithPunctuationStaysIntact(t *testing.T) {
	const cause, fix = "one thing. Another: a third; a fourth", "do this. Then: 'meshkv diff a b'; or do that"
	e := healthy(1)
	e.Nodes[0].report(problem.Problem{Code: problem.NameConflict, Cause: cause, Fix: fix})
	want := []Finding{{problem.NameConflict, "name", []string{"n1"}, cause, fix, []string{"n1"}, 0, ""}}
	if got := e.Findings(Diagnose(e)); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestOlderNodeSharesAFinding(t *testing.T) {
	p := problem.Problem{Code: problem.CAExpiry, Cause: "the CA expires", Fix: "replace it"}
	e := healthy(2)
	e.Nodes[0].warn("authority expiry", "the CA expires: replace it")
	e.Nodes[1].report(p)
	p.Nodes, p.SeenBy = []string{"n1", "n2"}, []string{"n1", "n2"}
	if got := Diagnose(e); !reflect.DeepEqual(got, []problem.Problem{p}) {
		t.Errorf("got %#v, want %#v", got, p)
	}
}

func TestEachProblemOfAKeyspaceIsReported(t *testing.T) {
	e := healthy(1)
	e.Nodes[0].report(problem.Problem{Code: problem.WritesAhead, Subject: "hosts", Cause: "a clock is ahead"})
	e.Nodes[0].report(problem.Problem{Code: problem.Diverged, Subject: "hosts", Cause: "replicas differ", Fix: "compare them"})
	if got := Diagnose(e); len(got) != 2 || got[0].Fix != defaultFix || got[1].Fix != "compare them" {
		t.Errorf("got %#v, want both problems, each with a fix", got)
	}
}

// Only the cause and the fix are printed for people, so they must name the affected server.
func TestFindingsNameTheServer(t *testing.T) {
	e := healthy(2)
	e.Nodes[0].report(problem.Problem{Code: problem.SecondTable, Subject: "n1", Cause: "this server has a second table"})
	e.Nodes[1].report(problem.Problem{Code: problem.SecondTable, Subject: "n1", Cause: "server n1 has a second table"})
	for i := range e.Nodes {
		e.Nodes[i].report(problem.Problem{Code: problem.RaftStalled, Subject: "/data", Cause: "this server cannot lead"})
	}
	var got []string
	for _, p := range Diagnose(e) {
		got = append(got, p.Cause)
	}
	if want := []string{"n1 has a second table", "n1 cannot lead", "n2 cannot lead"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFindingSaysWhoSawItAndWhen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := healthy(4)
		stop(e.Nodes, 1)
		delete(e.Nodes[2].members, "n4")
		for i, ago := range []time.Duration{time.Minute, 42 * time.Second} {
			m := e.Nodes[i].members["n4"]
			m.LastSeen = time.Now().Add(-ago)
			e.Nodes[i].members["n4"] = m
		}
		var out strings.Builder
		WriteProblems(&out, Diagnose(e))
		if want := "n4 at 10.0.0.4:7950 was stopped (according to n1, n2, for 42s)\n"; !strings.HasPrefix(out.String(), want) {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	})
}

// The fault may be at the node whose dial has failed, so that node is a witness too.
func TestAddressFindingNamesTheDialer(t *testing.T) {
	e := healthy(2)
	e.Nodes[0].report(problem.Problem{Code: problem.NotReached, SeenBy: []string{"n2"}, Cause: "n2 cannot reach this node"})
	if got := Diagnose(e); len(got) != 1 || got[0].Code != problem.Address || !slices.Equal(got[0].SeenBy, []string{"n1", "n2"}) {
		t.Errorf("got %#v, want a finding about the address, seen by n1 and n2", got)
	}
}
