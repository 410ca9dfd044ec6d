package commands

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/doctor"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// wantOnlyCause checks that every finding of doctor has the given code, or is its symptom, and
// that the findings with that code name the nodes. It returns all the nodes that they name.
func (bed *testbed) wantOnlyCause(addr string, code problem.Code, nodes ...string) (named []string) {
	bed.t.Helper()
	r := bed.meshkv("doctor", "-o", "json", "--addr", addr)
	for _, f := range decode[doctor.Report](bed.t, r.stdout).Findings {
		switch {
		case f.Code == code:
			named = append(named, f.Nodes...)
		case f.CausedBy != code && f.Code != problem.Minority:
			bed.t.Errorf("got %+v, want only %s and its symptoms", f, code)
		}
	}
	missing := slices.ContainsFunc(nodes, func(name string) bool { return !slices.Contains(named, name) })
	if r.code != codeError || missing || strings.Contains(r.stdout, "serf") {
		bed.t.Errorf("got %+v, want %s for %v", r, code, nodes)
	}
	return named
}

func TestDoctorNamesWrongClocks(t *testing.T) {
	const h = time.Hour
	for _, skews := range tier.Short([][2]time.Duration{{2 * h, -2 * h}}, [][2]time.Duration{{2 * h, -2 * h}, {2 * h, 2 * h}, {-2 * h, -3 * h}}) {
		t.Run(fmt.Sprint(skews), func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				first := bed.threeAgents()[0]
				wrong := []*testAgent{bed.newAgent("host-4", first.bind).start(), bed.newAgent("host-5", first.bind).start()}
				first.awaitAlive(5)
				for i, a := range wrong {
					a.stop()
					a.sys.machine.SkewClock(skews[i])
					a.start()
				}
				nodetest.Settle(30 * time.Second)
				bed.wantOnlyCause(first.http, problem.Clock, "host-4", "host-5")
				bed.wantOnlyCause(wrong[0].http, problem.Clock, "host-4")

				for _, a := range wrong { // as if their APIs listened on loopback, so that doctor cannot measure their clocks
					bed.cluster.Net.Block(testnet.Route{From: bed.operator.machine.Name(), To: a.sys.machine.Name()})
				}
				bed.wantOnlyCause(first.http, problem.Clock, "host-4", "host-5")
			})
		})
	}
}

func TestDoctorNamesTheWrongClockOfAServer(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := bed.startServers(3)
		servers[2].stop()
		servers[2].sys.machine.SkewClock(2 * time.Hour)
		servers[2].start()
		nodetest.Settle(30 * time.Second)
		for _, s := range []*testAgent{servers[0], servers[2]} {
			bed.wantOnlyCause(s.socket(), problem.Clock, "db-3")
			if r := bed.meshkv("doctor", "--addr", s.socket()); regexp.MustCompile("meshkv (decommission|force-leave|recover)").MatchString(r.stdout) {
				t.Errorf("doctor at %s suggests removing a node:\n%s", s.name, r.stdout)
			}
		}
	})
}

func TestDoctorBlamesOnlyTheFullDisk(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := bed.startServer("s1")
		a := bed.newAgent("a1", s.bind).start()
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--timeout", "1m", "--addr", s.http)
		write := func(value string) {
			for _, key := range []string{"config/a", "locks/a"} {
				bed.must("put", key, value, "--addr", s.http)
			}
			nodetest.Settle(2 * time.Second)
		}
		write("before")
		a.sys.machine.Disk.SetFree(0)
		for i := range 4 {
			write(fmt.Sprint(i))
		}
		nodetest.Settle(time.Minute) // longer than a divergence alarm takes
		if named := bed.wantOnlyCause(s.http, problem.DiskFull, "a1"); slices.Contains(named, "s1") {
			t.Errorf("doctor blames the disks of %v, want only that of a1", named)
		}

		a.sys.machine.Disk.SetFree(1 << 30)
		s.awaitMatch("^all is well", "doctor")
	})
}

func TestMoreVotersThanServers(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		at := bed.startServers(3)[0]
		create := func(name, voters string) result {
			return bed.meshkv("keyspace", "create", name, "--mode", "strong", "--voters", voters, "--addr", at.socket())
		}
		if r := create("three", "3"); r.code != codeOK || r.stderr != "" {
			t.Errorf("got %+v, want no warning", r)
		}
		wantResult(t, create("five", "5"), codeOK, "warning: keyspace five has 3 of 5 voters")
		bed.awaitDoctor(at, codeOK, "^note: only 3 of 5 voters hold .*keyspace five,")
	})
}

func TestDoctorComparesSettings(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s1 := bed.startServer("s1")
		s2 := bed.newAgent("s2", s1.bind).withFlags("--server", "--datacenter", "eu", "--failure-timeout", "10s", "--strong-history", "2h").start()
		s1.awaitAlive(2)
		bed.must("wait", "--addr", s2.http)
		s1.awaitMatch(`(?s)datacenter: dc1 \(s1\), eu \(s2\).*failure-timeout: 10s \(s2\), 3.6s \(s1\).*strong-history: 1h0m0s \(s1\), 2h0m0s \(s2\).*the cluster works`, "doctor")
		bed.must("doctor", "--addr", s1.http)
	})
}

func TestDoctorComparesEndpointSettings(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		endpoints := strings.Fields("--consul 127.0.0.1:0 --redis 127.0.0.1:0 --etcd 127.0.0.1:0 --dns 127.0.0.1:0")
		others := strings.Fields("--consul-keyspace c --redis-keyspace r --etcd-keyspace e --dns-domain d --redis-strong 2 --etcd-max-txn-ops 256")
		s := bed.newAgent("s1").withFlags(append(endpoints, "--server", "--bootstrap-servers", "s1")...).start()
		bed.newAgent("disabled", s.bind).withFlags(others...).start()
		bed.newAgent("same", s.bind).withFlags(append(endpoints, "--consul-keyspace", "consul", "--dns-domain", "Consul.", "--etcd-max-txn-ops", "128")...).start()
		s.awaitAlive(3)
		s.awaitMatch("^all is well", "doctor")

		a := bed.newAgent("a1", s.bind).withFlags(append(endpoints, others...)...).start()
		s.awaitAlive(4)
		bed.must("wait", "--addr", a.http)
		wantResult(t, bed.meshkv("doctor", "--addr", s.http), codeOK, "the cluster works",
			"consul-keyspace: c (a1), consul (", "redis-keyspace: r (a1), redis (", "etcd-keyspace: e (a1), etcd (",
			"dns-domain: consul (", "redis-strong: 2 (a1), none (", "etcd-max-txn-ops: 128 (")
	})
}

func TestDoctorNotesThatDNSLacksPermission(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		admin := "--addr=" + bed.newAgent("s1").withFlags("--init", "--dns", "127.0.0.1:0").start().socket()
		bed.must("wait", admin)
		const fix = "meshkv token local --read _services"
		wantResult(t, bed.meshkv("doctor", admin), codeOK, "note: ", fix)
		bed.must("token", "local", "--read", "config", "--write", "_services", admin)
		wantResult(t, bed.meshkv("doctor", admin), codeOK, fix)
		for _, grant := range []string{"_services", "_services/web/", "*"} {
			bed.must("token", "local", "--only", "--read", grant, admin)
			wantResult(t, bed.meshkv("doctor", admin), codeOK, "all is well")
		}

		withoutDNS := "--addr=" + bed.startSecured("other").socket()
		bed.must("wait", withoutDNS)
		wantResult(t, bed.meshkv("doctor", withoutDNS), codeOK, "all is well")
	})
}
