package commands

import (
	"strings"
	"testing"
)

// A watch exits with an error when its node stays unreachable.
func TestWatchOfNodeThatIsGone(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("host-1").start()
		watch := bed.command("watch", "net", "-o", "raw", "--addr", a.http, "--timeout", "0").start()
		watch.stdout.await(t, "synced\n")
		a.kill()
		r := watch.wait()
		if r.code != codeUnavailable || r.stdout != "synced\n" || strings.Count(r.stderr, "\n") != 1 || !strings.Contains(r.stderr, a.http+" was not reachable for 30s") {
			t.Errorf("got %+v, want code %d and one line on stderr", r, codeUnavailable)
		}
	})
}

// A command uses the first of several addresses that it can reach.
func TestSeveralAddresses(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addrs := "--addr=" + bed.deadAddr() + "," + bed.newAgent("host-1").start().http
		bed.must("counter", "add", "stats/logins", "5", addrs)
		if got := bed.must("counter", "get", "stats/logins", addrs); got != "5\n" {
			t.Errorf("counter get: got %q", got)
		}
		bed.must("keyspace", "rm", "stats", addrs)
	})
}
