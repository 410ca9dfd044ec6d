package commands

import (
	"regexp"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestReachOfUndoIsShown(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		m := bed.cluster.Form(nodetest.Shape{Servers: 1})[0]
		bed.cluster.CreateStrong("strong", 1)
		expect := func(pattern string, args ...string) {
			t.Helper()
			if out := bed.at(m, args...).run().stdout; !regexp.MustCompile(pattern).MatchString(out) {
				t.Errorf("%v: got %q, want %q", args, out, pattern)
			}
		}
		for _, name := range []string{"eventual", "strong"} {
			bed.at(m, "put", name+"/k", "v").must()
			expect(`undo +back to the creation`, "keyspace", "info", name)
			bed.at(m, "keyspace", "set", name, "--history", "0").must()
			expect(`undo +not available: .*turned off`, "keyspace", "info", name)
			bed.at(m, "keyspace", "set", name, "--history", "1h").must()
			nodetest.Settle(12 * time.Second)
			expect(`undo +1\ds back, to .* began to keep it`, "keyspace", "info", name)
			expect(`"undo":{"node":"s1","since":"2000`, "keyspace", "info", name, "-o", "json")
		}
		expect(`undo: 1\ds back in keyspace strong`, "doctor")
	})
}
