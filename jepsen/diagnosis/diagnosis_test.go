//go:build linux && integration

package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/cuts"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

// noticed bounds the wait for a warning. The nodes need less than 30 s; a busy machine may need more.
const noticed = 2 * time.Minute

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "meshkv-diagnosis-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	program = sync.OnceValues(func() (string, error) { return process.Build(context.Background(), dir, "") })
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// program builds meshkv, once for all tests.
var program func() (string, error)

// newCluster makes nodes, all servers but the last, that do not run yet. They are closed with the test.
func newCluster(t *testing.T, nodes int, args ...string) *lab.Cluster {
	t.Helper()
	if err := lab.Probe(); errors.Is(err, netlab.ErrUnsupported) {
		t.Skip("SKIPPED:", err)
	}
	binary, err := program()
	if err != nil {
		t.Fatal(err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvdia", Nodes: nodes, Servers: nodes - 1, Binary: binary, Dir: t.TempDir(), Args: args})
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

// awaitSaid waits until the status of a node has a warning, or a reason for not being ready, with all of parts.
func awaitSaid(t *testing.T, ctx context.Context, c *lab.Cluster, n *lab.Node, parts ...string) {
	t.Helper()
	began := time.Now()
	var said []string
	err := c.Await(ctx, []*lab.Node{n}, noticed, "say "+strings.Join(parts, ", "), func(n *lab.Node) (bool, error) {
		var err error
		said, err = sayings(ctx, n)
		return contains(said, parts...), err
	})
	if err != nil {
		t.Fatalf("%v\nit says %q", err, said)
	}
	t.Logf("%s after %v: %q", n.Name, time.Since(began).Round(100*time.Millisecond), said)
}

func contains(said []string, parts ...string) bool {
	for _, line := range said {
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

func sayings(ctx context.Context, n *lab.Node) ([]string, error) {
	var status struct {
		Warnings []string `json:"warnings"`
		NotReady []string `json:"not_ready"`
	}
	err := n.JSON(ctx, "GET", "/v1/status", "", &status)
	return append(status.NotReady, status.Warnings...), err
}

// awaitSilence waits until no node says anything.
func awaitSilence(t *testing.T, ctx context.Context, c *lab.Cluster, nodes []*lab.Node) {
	t.Helper()
	if err := c.Await(ctx, nodes, noticed, "have nothing to say", func(n *lab.Node) (bool, error) {
		said, err := sayings(ctx, n)
		return len(said) == 0, err
	}); err != nil {
		t.Fatal(err)
	}
}

func inflict(t *testing.T, c *lab.Cluster, kind string, a, b *lab.Node) *cuts.Cut {
	t.Helper()
	k, known := cuts.KindOf(kind)
	if !known {
		t.Fatalf("there is no fault %q", kind)
	}
	cut, err := cuts.Inflict(c.Switch, k.Between([]string{a.Name}, []string{b.Name}))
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

// The status of a node names what keeps it apart from others, and says nothing once that is over.
func TestStatusNamesTheCause(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	c := newCluster(t, 4)
	must(t, c.StartAll(ctx))
	one, two, three, agent := c.Nodes[0], c.Nodes[1], c.Nodes[2], c.Nodes[3]
	must(t, c.CreateStrong(ctx, "locks", 3, time.Minute))
	awaitSilence(t, ctx, c, c.Nodes)

	t.Log("a firewall lets nothing pass from n1 to n3")
	cut := inflict(t, c, "one-way-pair", one, three)
	awaitSaid(t, ctx, c, one, "no link to n3", "has one", "port 7950")
	awaitSaid(t, ctx, c, three, "no link to n1", "has one", "port 7950")
	must(t, cut.Heal())
	awaitSilence(t, ctx, c, c.Nodes)

	t.Log("a firewall lets no datagram of n3 pass")
	cutting, err := cuts.Inflict(c.Switch, cuts.Fault{Name: "no-udp-one", Pairs: cuts.BothWays([]string{"n3"}, lab.Names(c.Others(three))), Match: "ip protocol udp"})
	must(t, err)
	awaitSaid(t, ctx, c, three, "UDP", "n1", "TCP does", "port 7950")
	must(t, cutting.Heal())
	awaitSilence(t, ctx, c, c.Nodes)

	t.Log("two of three servers end")
	must(t, lab.Kill(two, three))
	awaitSaid(t, ctx, c, one, "no writes to strong keyspaces (locks)", "no answer from n2 and n3", "Start what is down")
	awaitSaid(t, ctx, c, agent, "no writes to strong keyspaces (locks)", "no answer from n2 and n3")
	must(t, c.Start(two), c.Start(three))
	awaitSilence(t, ctx, c, c.Nodes)
}

// A node that advertises an address that it does not have is told so, and so are the others.
func TestStatusNamesAWrongAddress(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	c := newCluster(t, 4)
	one, agent := c.Nodes[0], c.Nodes[3]
	agent.Args = []string{"--advertise", "10.251.99.99:7950"}
	for _, n := range c.Nodes {
		must(t, c.Start(n))
	}
	awaitSaid(t, ctx, c, agent, "cannot reach this node at 10.251.99.99:7950", "--advertise")
	awaitSaid(t, ctx, c, one, "n4 does not answer at 10.251.99.99:7950", "--advertise")
	must(t, agent.Stop())
	agent.Args = nil
	must(t, c.Start(agent))
	awaitSilence(t, ctx, c, c.Nodes)
}

// A node that joins nobody says why, for each seed.
func TestStatusNamesWhatIsWrongWithSeeds(t *testing.T) {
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
	awaitSaid(t, ctx, c, other, one.Mesh, "another cluster", `"other"`, "--cluster")
	awaitSaid(t, ctx, c, other, one.API, "another program")
	awaitSaid(t, ctx, c, other, host+":7999", "nothing listens there", "--join")
	awaitSaid(t, ctx, c, other, "10.251.0.99:7950")
	awaitSaid(t, ctx, c, other, "nowhere.invalid:7950", "name")
}
