//go:build linux && integration

package diagnosis

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// warningTimeout bounds the wait for a warning. Nodes normally need less than 30 s, but
// a busy machine may need more.
const warningTimeout = 2 * time.Minute

var sharedBinary agents.SharedBinary

func TestMain(m *testing.M) {
	defer sharedBinary.Remove()
	m.Run()
}

// newCluster creates a cluster in which every node but the last is a server. It does
// not start the nodes. The cluster is closed when the test ends.
func newCluster(t *testing.T, nodes int, args ...string) *lab.Cluster {
	t.Helper()
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skip("SKIPPED:", err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvdia", Nodes: nodes, Servers: nodes - 1, Binary: sharedBinary.Path(t), Dir: t.TempDir(), Args: args})
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// awaitWarning waits until one of n's warnings or not-ready reasons contains all of
// parts.
func awaitWarning(t *testing.T, ctx context.Context, c *lab.Cluster, n *lab.Node, parts ...string) {
	t.Helper()
	start := time.Now()
	var messages []string
	err := c.Await(ctx, []*lab.Node{n}, warningTimeout, "say "+strings.Join(parts, ", "), func(n *lab.Node) (bool, error) {
		var err error
		messages, err = statusMessages(ctx, n)
		return anyContainsAll(messages, parts...), err
	})
	if err != nil {
		t.Fatalf("%v\nthe node reports %q", err, messages)
	}
	t.Logf("%s after %v: %q", n.Name, time.Since(start).Round(100*time.Millisecond), messages)
}

func anyContainsAll(messages []string, parts ...string) bool {
	for _, line := range messages {
		all := true
		for _, p := range parts {
			all = all && strings.Contains(line, p)
		}
		if all {
			return true
		}
	}
	return false
}

func statusMessages(ctx context.Context, n *lab.Node) ([]string, error) {
	var status struct {
		Warnings []string `json:"warnings"`
		NotReady []string `json:"not_ready"`
	}
	err := n.JSON(ctx, "GET", "/v1/status", "", &status)
	return append(status.NotReady, status.Warnings...), err
}

// awaitNoWarnings waits until none of nodes reports a warning or a not-ready reason.
func awaitNoWarnings(t *testing.T, ctx context.Context, c *lab.Cluster, nodes []*lab.Node) {
	t.Helper()
	if err := c.Await(ctx, nodes, warningTimeout, "clear all warnings", func(n *lab.Node) (bool, error) {
		messages, err := statusMessages(ctx, n)
		return len(messages) == 0, err
	}); err != nil {
		t.Fatal(err)
	}
}

func inject(t *testing.T, c *lab.Cluster, kind string, a, b *lab.Node) *cuts.Cut {
	t.Helper()
	k, known := cuts.KindOf(kind)
	if !known {
		t.Fatalf("unknown fault %q", kind)
	}
	cut, err := cuts.Inject(c.Switch, k.Between([]string{a.Name}, []string{b.Name}))
	if err != nil {
		t.Fatal(err)
	}
	return cut
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// A node's status explains why it cannot reach its peers, and the warning clears when
// the fault is healed.
func TestStatusReportsCause(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	c := newCluster(t, 4)
	must(t, c.StartAll(ctx))
	one, two, three, agent := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	must(t, c.CreateStrong(ctx, "locks", 3, time.Minute))
	awaitNoWarnings(t, ctx, c, c.Nodes)

	t.Log("a firewall drops all traffic from n1 to n3")
	cut := inject(t, c, "one-way-pair", one, three)
	awaitWarning(t, ctx, c, one, "no link to n3", "has one", "port 7950")
	awaitWarning(t, ctx, c, three, "no link to n1", "has one", "port 7950")
	must(t, cut.Heal())
	awaitNoWarnings(t, ctx, c, c.Nodes)

	t.Log("a firewall drops all UDP to and from n3")
	udpCut, err := cuts.Inject(c.Switch, cuts.Fault{Name: "no-udp-one", Pairs: cuts.BothWays([]string{"n3"}, lab.Names(c.Others(three))), Match: "ip protocol udp"})
	must(t, err)
	awaitWarning(t, ctx, c, three, "UDP", "n1", "TCP does", "port 7950")
	must(t, udpCut.Heal())
	awaitNoWarnings(t, ctx, c, c.Nodes)

	t.Log("two of three servers are killed")
	must(t, lab.Kill(two, three))
	awaitWarning(t, ctx, c, one, "no writes to strong keyspaces (locks)", "no answer from n2 and n3", "Start what is down")
	awaitWarning(t, ctx, c, agent, "no writes to strong keyspaces (locks)", "no answer from n2 and n3")
	must(t, c.Start(two), c.Start(three))
	awaitNoWarnings(t, ctx, c, c.Nodes)
}

// If a node advertises an address that it does not have, both the node and its peers
// warn about it.
func TestStatusReportsWrongAddress(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	c := newCluster(t, 4)
	one, agent := c.Nodes[0], c.Nodes[3]
	agent.Args = []string{"--advertise", "10.251.99.99:7950"}
	for _, n := range c.Nodes {
		must(t, c.Start(n))
	}
	awaitWarning(t, ctx, c, agent, "cannot reach this node at 10.251.99.99:7950", "--advertise")
	awaitWarning(t, ctx, c, one, "n4 does not answer at 10.251.99.99:7950", "--advertise")
	must(t, agent.Stop())
	agent.Args = nil
	must(t, c.Start(agent))
	awaitNoWarnings(t, ctx, c, c.Nodes)
}

// A node that cannot join reports the reason for each seed.
func TestStatusReportsSeedErrors(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	c := newCluster(t, 2)
	one, other := c.Nodes[0], c.Nodes[1]
	host := strings.TrimSuffix(one.Mesh, ":7950")
	one.Args = []string{"--http", host + ":7951"}
	one.API = host + ":7951"
	other.Args = []string{"--cluster", "other", "--join", strings.Join([]string{
		one.Mesh, one.API, host + ":7999", "10.251.0.99:7950", "nowhere.invalid:7950"}, ",")}
	must(t, c.Start(one), c.Start(other))
	awaitWarning(t, ctx, c, other, one.Mesh, "another cluster", `"other"`, "--cluster")
	awaitWarning(t, ctx, c, other, one.API, "another program")
	awaitWarning(t, ctx, c, other, host+":7999", "nothing listens there", "--join")
	awaitWarning(t, ctx, c, other, "10.251.0.99:7950")
	awaitWarning(t, ctx, c, other, "nowhere.invalid:7950", "name")
}
