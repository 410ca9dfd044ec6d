package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// After a full stop, the first node is not ready, but can restore a keyspace from a file.
func TestRollbackToFileAtLoneNode(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		all := bed.cluster.Form(nodetest.Shape{Agents: 2})
		m := all[0]
		bed.at(m, "put", "ks/k", "good").must()
		file := writeFile(t, bed.at(m, "export", "ks").must())
		bed.at(m, "put", "ks/k", "bad").must()
		nodetest.Settle(2 * time.Second)
		all[1].Stop()
		m.Restart()
		if r := bed.at(m, "wait", "--timeout", "20s").run(); r.code == 0 || !strings.Contains(r.stderr, "--ready-alone") {
			t.Errorf("wait: %+v, want a timeout that names --ready-alone", r)
		}
		bed.at(m, "keyspace", "freeze", "ks").must()
		bed.at(m, "keyspace", "rollback", "ks", file).must()
		if got := bed.at(m, "get", "ks/k").must(); strings.TrimSpace(got) != "good" {
			t.Errorf("after the rollback: got %q, want good", got)
		}
	})
}
