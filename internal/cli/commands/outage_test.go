package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestOutageNamesTheServers(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := bed.startServer("s1")
		a := bed.newAgent("a1", s.bind).start()
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "1m", "--addr", a.http)
		check := func(when string) {
			t.Helper()
			for _, line := range []string{"voters jobs", "keyspace info jobs", "keyspace check jobs", "keyspace create more --mode strong", "decommission s1"} {
				r := bed.meshkv(append(strings.Fields(line), "--addr", a.http)...)
				if r.code != codeUnavailable || !strings.Contains(r.stderr, "a1 reaches no server (s1)") || strings.Contains(r.stderr, "bootstrap") {
					t.Errorf("%s, %s: got %+v, want an error that names s1", when, line, r)
				}
			}
		}
		nodetest.Settle(time.Second) // the agent persists what it knows
		s.kill()
		a.awaitStatus("s1", client.MemberFailed)
		check("after the failure")
		a.awaitMatch(`(?s)\ns1 at \S+ does not answer.*\n  symptom: the failure tolerance is unknown.*\n  symptom: no writes`, "doctor")
		a.stop()
		a.start()
		check("after a restart")
		bed.must("force-leave", "s1", "--addr", a.http)
		check("after force-leave")
	})
}

func TestNewAgentFindsExistingKeyspaces(t *testing.T) {
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"keyspace create jobs --mode strong", codeOK, "already existed"},
		{"keyspace create config", codeOK, "already existed"},
		{"keyspace create jobs", codeConflict, "is strong"},
		{"keyspace join jobs", codeOK, ""},
	} {
		t.Run(c.line, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				s := bed.startServer("s1")
				bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "1m", "--addr", s.http)
				bed.must("keyspace", "create", "config", "--addr", s.http)
				a := bed.newAgent("a1", s.bind)
				bed.cluster.Net.SetDelay(testnet.Route{From: s.sys.machine.Name(), To: a.sys.machine.Name()}, 50*time.Millisecond)
				a.start()
				bed.meshkv(append(strings.Fields(c.line), "--addr", a.http)...).expect(t, c.code, c.want)
				bed.must("put", "jobs/a", "1", "--addr", a.http)
				bed.must("get", "jobs/a", "--addr", s.http)
			})
		})
	}
}

func TestOnlyAClusterWithoutServersAdvisesBootstrap(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		create := func(a *testAgent) result {
			return bed.meshkv("keyspace", "create", "jobs", "--mode", "strong", "--addr", a.http)
		}
		wantResult(t, create(bed.newAgent("alone").start()), codeUnavailable, "--bootstrap-servers")
		unjoined := bed.newAgent("new", bed.deadAddr()).start()
		wantResult(t, create(unjoined), codeUnavailable, "has not joined its cluster yet")
		hasty := bed.meshkv("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "500ms", "--addr", unjoined.http)
		wantResult(t, hasty, codeUnavailable, "has not joined its cluster yet")
	})
}

// In a secured cluster, only a server can erase.
func TestEraseDuringAnOutageNamesTheServers(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := bed.startSecured("s1")
		a := bed.newAgent("a1", s.joinLine()).start()
		a.awaitAlive(2)
		bed.must("put", "config/a", "1", "--addr", a.socket())
		s.kill()
		a.awaitStatus("s1", client.MemberFailed)
		wantResult(t, bed.meshkv("erase", "config/a", "--yes", "--addr", a.socket()), codeDenied, "it reaches none of these: s1")
	})
}
