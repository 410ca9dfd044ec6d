//go:build linux && integration

package upgrade

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// Version 0.5 adds up the repairs of a counter, so a repair says if one of its nodes may make another.
func TestCounterRepairWarnsBesideUnreachable050(t *testing.T) {
	t.Parallel()
	before, now := released[v050.commit].Path(t), current.Path(t)
	c := startCluster(t, lab.Options{Nodes: 2, Binary: before, Plain: true})
	n, old := c.Nodes[0], c.Nodes[1]
	c.restart(n, now)
	c.awaitMembers(c.Nodes)
	c.meshkv(n, now, "counter", "add", "ks/n", "100")
	c.converge("ks")
	undoAdd := func() (output string) {
		time.Sleep(10 * time.Millisecond) // the history tells changes apart by their millisecond
		since := time.Now().UTC().Format(time.RFC3339Nano) + "@" + n.Name
		c.meshkv(n, now, "counter", "add", "ks/n", "5000")
		out, err := exec.CommandContext(c.ctx, now, "undo", "ks", "--since", since, "--addr", "http://"+n.API).CombinedOutput()
		if got := strings.TrimSpace(c.meshkv(n, now, "counter", "get", "ks/n")); err != nil || got != "100" {
			t.Fatalf("the counter is %s, want 100; the undo has returned %v and\n%s", got, err, out)
		}
		return string(out)
	}
	const warning = "both sides of a partition add up"
	if out := undoAdd(); strings.Contains(out, warning) {
		t.Errorf("all nodes are reachable, but the undo warns:\n%s", out)
	}
	must(t, old.Stop())
	c.awaitMembers(c.Nodes[:1])
	if out := undoAdd(); strings.Count(out, warning) != 1 {
		t.Errorf("want one warning in\n%s", out)
	}
}
