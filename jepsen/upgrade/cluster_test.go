//go:build linux && integration

package upgrade

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/job"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// Keyspaces of clusters under load.
const (
	strong   = "strong"
	eventual = "eventual"
)

// waitTimeout bounds each wait for the cluster. It is generous, for busy machines.
const waitTimeout = time.Minute

// A release is a released version that clusters are upgraded from.
type release struct {
	name     string
	commit   string
	protocol string // the newest protocol version that it speaks
}

var (
	v010 = release{"0.1.0", Released, "0.1"}
	v020 = release{"0.2.0", released020, "0.2"}
	v030 = release{"0.3.0", released030, "0.3"}
	v040 = release{"0.4.0", released040, "0.4"}
	v050 = release{"0.5.0", released050, "0.5"}
)

// releases lists the releases, oldest first.
var releases = []release{v010, v020, v030, v040, v050}

// currentProtocol is the protocol version of the working tree.
var currentProtocol = protocol.Version(protocol.Latest)

// Each binary is built at most once, by the first test that needs it.
var (
	current  agents.SharedBinary
	released = make(map[string]*agents.SharedBinary) // by commit
)

func TestMain(m *testing.M) {
	defer current.Remove()
	for _, r := range releases {
		b := &agents.SharedBinary{Build: func(ctx context.Context, dir string) (string, error) { return agents.BuildCommit(ctx, dir, r.commit) }}
		defer b.Remove()
		released[r.commit] = b
	}
	m.Run()
}

// A cluster is a set of node processes and the workloads that run against them.
type cluster struct {
	*lab.Cluster
	t    *testing.T
	ctx  context.Context
	jobs []*job.Job
}

// newCluster creates nodes without starting them. They are stopped when the test ends.
func newCluster(t *testing.T, o lab.Options) *cluster {
	t.Helper()
	o.Kind, o.Dir = "mkvup", t.TempDir()
	c, err := lab.New(o)
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	must(t, err)
	for _, n := range c.Nodes {
		n.Binary = o.Binary
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // only a hang reaches it
	t.Cleanup(cancel)
	return &cluster{Cluster: c, t: t, ctx: ctx}
}

// startCluster starts a cluster, with a strong keyspace if it has servers.
func startCluster(t *testing.T, o lab.Options) *cluster {
	t.Helper()
	c := newCluster(t, o)
	must(t, c.StartAll(c.ctx))
	if c.Strong() {
		must(t, c.CreateStrong(c.ctx, strong, 3, waitTimeout))
	}
	return c
}

// meshkv runs a command of a binary against a node and returns its output. It uses
// the node's admin socket if there is one, as on a secured node.
func (c *cluster) meshkv(n *lab.Node, binary string, args ...string) string {
	c.t.Helper()
	addr := "http://" + n.API
	socket := filepath.Join(n.Data(), "meshkv.sock")
	if _, err := os.Stat(socket); err == nil {
		addr = "unix://" + socket
	}
	out, err := agents.Output(exec.CommandContext(c.ctx, binary, append(args, "--addr", addr)...))
	must(c.t, err)
	return out
}

// converge waits until all nodes have the same contents in an eventual keyspace.
func (c *cluster) converge(keyspace string) {
	c.t.Helper()
	_, _, err := c.Converge(c.ctx, c.Nodes, keyspace, time.Now(), waitTimeout)
	must(c.t, err)
}

// startWorkloads starts workloads on every node, in all keyspaces.
func (c *cluster) startWorkloads() {
	c.t.Helper()
	if c.Strong() {
		for _, name := range []string{"cas", "strong-set"} {
			c.jobs = append(c.jobs, job.Start(c.t, c.ctx, c.Cluster, strong, name))
		}
	}
	for _, name := range []string{"register", "set", "counter"} {
		c.jobs = append(c.jobs, job.Start(c.t, c.ctx, c.Cluster, eventual, name))
	}
	c.progress()
}

// progress waits until every workload has completed more operations.
func (c *cluster) progress() {
	c.t.Helper()
	goals := make([]int, len(c.jobs))
	for i, j := range c.jobs {
		goals[i] = j.Done() + 20
	}
	for i, j := range c.jobs {
		j.Progress(goals[i] - j.Done())
	}
}

// restart stops a node gracefully and starts it with the given binary.
func (c *cluster) restart(n *lab.Node, binary string) {
	c.t.Helper()
	if err := n.Stop(); err != nil {
		c.t.Fatal(err)
	}
	n.Binary = binary
	if err := c.Start(n); err != nil {
		c.t.Fatal(err)
	}
}

// awaitMembers waits until each of nodes sees exactly len(nodes) live members.
func (c *cluster) awaitMembers(nodes []*lab.Node) {
	c.t.Helper()
	if err := c.Await(c.ctx, nodes, waitTimeout, "see every member alive", func(n *lab.Node) (bool, error) {
		alive, err := n.Alive(c.ctx)
		if err == nil && alive != len(nodes) {
			err = fmt.Errorf("%d of %d are alive", alive, len(nodes))
		}
		return err == nil, err
	}); err != nil {
		c.t.Fatal(err)
	}
}

// checkHistories stops the workloads, waits for the replicas to converge, and checks the histories.
func (c *cluster) checkHistories() {
	c.t.Helper()
	for _, j := range c.jobs {
		j.Stop()
	}
	if c.Strong() {
		if err := c.AwaitServing(c.ctx, strong, waitTimeout); err != nil {
			c.t.Error(err)
		}
	}
	if _, _, err := c.Converge(c.ctx, c.Nodes, eventual, time.Now(), waitTimeout); err != nil {
		c.t.Error(err)
	}
	var wg sync.WaitGroup
	for _, j := range c.jobs {
		wg.Go(func() { j.Judge(c.Nodes) }) // each reads its keys back one at a time
	}
	wg.Wait()
	if c.t.Failed() {
		for _, n := range c.Nodes {
			c.t.Logf("%s\n%s", filepath.Base(n.Log()), agents.Tail(n.Log()))
		}
	}
}
