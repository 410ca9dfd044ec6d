package commands

import (
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Commands that compare nodes also query members that serve no API.
func TestMembersWithoutAPIAreQueried(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		a := bed.newAgent("a").start()
		b, c := bed.newAgent("b", a.bind), bed.newAgent("c", a.bind).withFlags("--keyspaces", "other")
		b.http, c.http = "off", "off"
		b.start()
		c.start()
		a.awaitAlive(3)
		addr := []string{"--addr", a.http, "--timeout", "60s"}
		nodetest.Await(t, "a knows that b holds the keyspace", func() bool {
			return bed.meshkv(append([]string{"put", "ks/key", "1", "--acks", "2"}, addr...)...).code == codeOK
		})
		bed.must(append([]string{"wait", "--synced", "ks"}, addr...)...)
		bed.must(append([]string{"diff", "ks", "a", "b"}, addr...)...)
		if r := bed.meshkv(append([]string{"diff", "ks", "a", "c"}, addr...)...); r.code == 0 || strings.Contains(r.stderr, "no key") {
			t.Errorf("diff with a node that does not hold the keyspace: %+v", r)
		}
		if r := bed.meshkv(append([]string{"reachability"}, addr...)...); strings.Contains(r.stderr, "could not be queried") {
			t.Errorf("reachability: %+v", r)
		}
	})
}
