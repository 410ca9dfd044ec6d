package commands

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// awaitMatch repeats a command on an agent's machine until its output matches.
func (a *testAgent) awaitMatch(pattern string, args ...string) {
	a.t.Helper()
	nodetest.AwaitNil(a.t, func() error {
		if r := a.sys.command(append(args, "--addr", a.http)...).run(); !regexp.MustCompile(pattern).MatchString(r.stdout + r.stderr) {
			return fmt.Errorf("meshkv %s at %s: got %+v, want %s", strings.Join(args, " "), a.name, r, pattern)
		}
		return nil
	})
}

func TestNodeWithoutServersStatesOnlyItsOwnView(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		s := bed.startServer("s1")
		mirror := bed.newAgent("a1", s.bind).start()
		partial := bed.newAgent("a2", s.bind).withFlags("--keyspaces", "other").start()
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s", "--addr", s.http)
		bed.must("put", "jobs/a", "v", "--addr", s.http)
		for _, a := range []*testAgent{mirror, partial} {
			a.awaitMatch(`(?m)^jobs +strong +1 `, "keyspace", "ls")
		}

		partial.awaitMatch(`jobs \(strong\): all keys would be saved`, "backup", "-", "--dry-run")

		bed.cluster.Net.Partition([]string{partial.sys.machine.Name()}, []string{s.sys.machine.Name(), mirror.sys.machine.Name()})
		partial.awaitMatch(`(?m)^s1 +failed .* last seen over \d+s ago\n`, "members")
		partial.awaitMatch(`(?m)^jobs +strong +- +- +- `, "keyspace", "ls")
		partial.awaitMatch(`"keys":0,.*"size_unknown":true`, "keyspace", "ls", "-o", "json")
		partial.awaitMatch(`no quorum of strong keyspace jobs, because a2 reaches none of its servers \(s1\)`, "get", "jobs/a")
		partial.awaitMatch(`PROBLEM +a2 reaches 0 of 2 other members`, "status")
		partial.awaitMatch(`(?s)^a2 reaches 0 of 2 other members.*\ns1 at \S+ does not answer \(according to a2, for \d+s\)\n  -> first check from the other side`+
			`.*a2 reaches no quorum[^\n]*\n    -> a2 may be the one that is cut off, so first check from the other side`, "doctor")
	})
}

// SWIM does not tell a node about the members that failed before it started.
func TestRestartWithoutServersListsThem(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		servers := bed.startServers(3)
		join := servers[0].joinLine()
		a := bed.newAgent("a1", join).start()
		others := []*testAgent{bed.newAgent("a2", join).start(), bed.newAgent("a3", join).start()}
		a.awaitAlive(6)
		nodetest.Settle(time.Minute)
		for _, s := range servers {
			s.kill()
		}
		for _, other := range others {
			for _, s := range servers {
				other.awaitStatus(s.name, client.MemberFailed)
			}
		}
		a.kill()
		a.start()
		time.Sleep(3 * time.Second)
		for range 20 {
			if got := bed.must("members", "--addr", a.socket()); len(regexp.MustCompile(`(?m)^db-\d +(suspect|failed) `).FindAllString(got, -1)) != 3 {
				t.Fatalf("members lacks a server:\n%s", got)
			}
			if got := bed.meshkv("status", "--addr", a.socket()).stdout; strings.Contains(got, "servers needed") {
				t.Fatalf("status claims that servers are missing:\n%s", got)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestConflictsAreVisible(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("a").start()
		b := bed.newAgent("b", a.bind).start()
		a.awaitStatus("b", client.MemberAlive)
		bed.must("put", "config/size", "9", "--addr", a.http)
		bed.must("wait", "--synced", "config", "--addr", a.http)
		bed.cluster.Net.Partition([]string{a.sys.machine.Name()}, []string{b.sys.machine.Name()})
		a.sys.command("put", "config/color", "green", "--addr", a.http).must()
		time.Sleep(time.Second)
		b.sys.command("put", "config/color", "red", "--addr", b.http).must()
		bed.cluster.Net.Heal()

		a.awaitMatch(`^KEY .*\ncolor +red +b .* won\ncolor +green +a .* lost\n$`, "ls", "config", "--conflicts")
		for _, args := range [][]string{{"status"}, {"doctor"}, {"keyspace", "info", "config"}} {
			a.awaitMatch(`conflicts:? +1 key\b.*'meshkv ls config --conflicts'`, args...)
		}
		bed.must("put", "config/color", "blue", "--addr", a.http)
		a.awaitMatch(`^$`, "ls", "config", "--conflicts", "-o", "raw")
	})
}
