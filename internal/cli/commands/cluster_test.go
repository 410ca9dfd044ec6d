package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// The commands that describe a cluster work in every output format.
func TestClusterReports(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.threeAgents()[0].http
		bed.must("put", "net/a", "1", addr)
		bed.must("wait", "--synced", "net", addr)
		digest := strings.TrimSpace(bed.must("digest", "net", "-o", "raw", addr))
		for _, c := range []struct{ args, table, json, raw string }{
			{"members", "host-3  alive", `"name":"host-3"`, "host-3\n"},
			{"status", "host-2", `"ready":true`, "ready\n"},
			{"digest net", digest, digest, digest},
			{"keyspace ls", "net   eventual", `"name":"net"`, "net\n"},
			{"keyspace info net", "host-1, host-2, host-3", `"keys":1`, digest},
			{"keyspace info _members", "_members", `"name":"_members"`, "\n"},
			{"reachability", "alive+", `"status":"alive"`, "host-3\thost-2\talive+\n"},
			{"rtt", `FROM \ TO`, `"rtt_ms":`, "host-3\thost-2\t"},
			{"wait --synced net", "net", "net", ""},
		} {
			for format, want := range map[string]string{formatTable: c.table, formatJSON: c.json, formatRaw: c.raw} {
				if got := bed.must(append(strings.Fields(c.args), "-o", format, addr)...); !strings.Contains(got, want) {
					t.Errorf("%s -o %s: got %q, want %q in it", c.args, format, got, want)
				}
			}
		}
		for filter, want := range map[string]string{"host-[13],alive": "host-1\nhost-3\n", "host-*,failed": ""} {
			if got := bed.must("members", "--filter", filter, "-o", "raw", addr); got != want {
				t.Errorf("members --filter %s: got %q, want %q", filter, got, want)
			}
		}
		if line := bed.command("top", "--filter", "host-2", addr).start().stdout.nextLine(t); !strings.Contains(line, "nodes=1/1 ") {
			t.Errorf("top --filter: got %q, want one node", line)
		}
	})
}

// status --watch and top print a report every two seconds until interrupted.
func TestPeriodicReports(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.newAgent("host-1").start().http
		bed.must("wait", addr)
		status, top := bed.command("status", "--watch", "-o", "raw", addr).start(), bed.command("top", addr).start()
		nodetest.Settle(5 * time.Second)
		if r := status.interrupt(); r.code != codeInterrupted || r.stdout != "ready\nready\nready\n" {
			t.Errorf("status --watch: got %+v, want three reports", r)
		}
		if r := top.interrupt(); r.code != codeInterrupted || strings.Count(r.stdout, "nodes=1/1") != 2 {
			t.Errorf("top: got %+v, want two reports", r)
		}
	})
}

// doctor reports a node that is down, and a cluster that does not answer at all.
func TestDoctorFindsDeadNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		addr := "--addr=" + agents[0].http
		// doctor also examines the real machine, so only these findings are predictable.
		const gone = "gone\thost-3\t"
		type report struct{ Nodes []struct{ Asked bool } }
		if r := bed.meshkv("doctor", "-o", "raw", addr); strings.Contains(r.stdout, gone) || r.stderr != "" {
			t.Errorf("healthy cluster: %+v", r)
		}

		agents[2].kill()
		for _, a := range agents[:2] {
			a.awaitStatus("host-3", client.MemberFailed)
		}
		if r := bed.meshkv("doctor", "-o", "raw", addr); r.code != codeError || !strings.Contains(r.stdout, gone) {
			t.Errorf("raw: %+v", r)
		}
		if r := bed.meshkv("doctor", addr); r.code != codeError || !strings.Contains(r.stdout, "host-3 at "+agents[2].bind+" does not answer") {
			t.Errorf("table: %+v", r)
		}
		nodes := decode[report](t, bed.meshkv("doctor", "-o", "json", addr).stdout).Nodes
		if len(nodes) != 3 || !nodes[0].Asked || !nodes[1].Asked || nodes[2].Asked {
			t.Errorf("json: got %+v, want answers from the first two nodes", nodes)
		}
		if r := bed.meshkv("doctor", "--data-dir", agents[2].dir, "--addr", agents[2].http); r.code != codeUnavailable {
			t.Errorf("at the dead node: %+v, want code %d", r, codeUnavailable)
		}
	})
}

func TestCleanStopIsShown(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		addr := "--addr=" + agents[0].http
		agents[2].stop()
		for _, a := range agents[:2] {
			a.awaitStatus("host-3", client.MemberFailed)
		}
		wantResult(t, bed.meshkv("doctor", addr), codeError, "host-3 at "+agents[2].bind+" was stopped")
		table := bed.must("members", addr)
		rows := strings.Split(table, "\n")
		if row := strings.Fields(rows[3]); len(row) != 13 || row[1] != "failed" || strings.Join(row[7:10], " ") != "stopped, last seen" || strings.Count(table, "stopped") != 1 {
			t.Errorf("want host-3 to be failed, with a note in an eighth column:\n%s", table)
		}
	})
}

// doctor also queries a member that the node at --addr has not heard of yet.
func TestDoctorQueriesNewMember(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		agents := bed.threeAgents()
		newcomer := bed.newAgent("host-4", agents[1].bind)
		hosts := func(agents ...*testAgent) (names []string) {
			for _, a := range agents {
				names = append(names, a.sys.machine.Host.Name())
			}
			return names
		}
		for _, from := range hosts(agents[1], agents[2], newcomer) {
			bed.cluster.Net.Block(testnet.Route{From: from, To: hosts(agents[0])[0]})
		}
		newcomer.start()
		agents[1].awaitStatus("host-4", client.MemberAlive)
		newcomer.kill()
		type report struct{ Nodes []struct{ Name string } }
		nodes := decode[report](t, bed.meshkv("doctor", "-o", "json", "--addr="+agents[0].http).stdout).Nodes
		if len(nodes) != 4 || nodes[3].Name != "host-4" {
			t.Errorf("doctor reports on %v, want host-1 to host-4", nodes)
		}
	})
}
