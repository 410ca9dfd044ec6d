// Package demo implements "meshkv demo": a cluster that runs in one process, on
// loopback ports, with a network that can be partitioned and delayed.
//
// [RunShell] lets a user read, write and inject faults interactively. [RunTour]
// runs a fixed script that checks convergence after a partition and a crash, and that
// service discovery and configuration work without servers. Both use temporary data
// directories, which they delete before they return.
package demo

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/ui"
)

// MaxNodes limits the size of a demo cluster, because all its nodes share one process.
const MaxNodes = 16

// Options configure a demo cluster.
type Options struct {
	// Nodes is the size of the cluster, from 3 to MaxNodes.
	Nodes int
	// Logger receives the logs of all nodes. Default: discard.
	Logger *slog.Logger
}

// RunTour starts a cluster, runs the scripted tour, and returns how long its steps
// took. It calls report after each step, and stops at the first step that fails.
func RunTour(ctx context.Context, o Options, report func(StepResult) error) (took time.Duration, err error) {
	err = withCluster(ctx, o, func(c *cluster) error {
		start := time.Now()
		err := newTour(c).run(ctx, report)
		took = time.Since(start)
		return err
	})
	return took, err
}

// RunShell starts a cluster with sample data, and runs an interactive shell until
// the user quits. The shell reads from the process's terminal and writes to out.
// If openUI is not nil, it is called with the web UI's URL once the cluster is ready.
func RunShell(ctx context.Context, o Options, out io.Writer, openUI func(url string)) error {
	return withCluster(ctx, o, func(c *cluster) error {
		start := time.Now()
		if err := c.startWithSamples(ctx); err != nil {
			return err
		}
		n := c.last() // so that the web UI outlives the servers
		url := "http://" + n.http + ui.Path
		fmt.Fprintf(out, "Started %d nodes in %v, with the services web and db, the key %s/%s, and sample records of an overlay network.\n",
			o.Nodes, display.Duration(time.Since(start)), configKeyspace, logLevelKey)
		fmt.Fprintf(out, "host-1 to host-%d are servers, and replicate the strong keyspace %q.\n\n", servers, locksKeyspace)
		fmt.Fprintf(out, "  Web UI:               %s\n", url)
		fmt.Fprintf(out, "  In another terminal:  export MESHKV_ADDR=http://%s\n", n.http)
		fmt.Fprintf(out, "                        meshkv elect %s/scheduler me\n", locksKeyspace)
		fmt.Fprintf(out, "                        dig +short @%s web%s\n\n", strings.Replace(n.dns, ":", " -p ", 1), serviceDomain)
		if o.Nodes > servers {
			fmt.Fprintln(out, "Try 'kill servers' and then 'dig db': service discovery works without the servers.")
			fmt.Fprintf(out, "So does configuration: try 'put %[1]s/%[2]s debug', 'use %[3]d' and 'get %[1]s/%[2]s'.\n", configKeyspace, logLevelKey, servers+1)
		}
		fmt.Fprintf(out, "Try 'lock %s/backup' and 'locks', or 'ls endpoints', 'kill 2' and 'ls endpoints' again.\n"+
			"'help' lists the commands, and 'quit' exits.\n", locksKeyspace)
		if openUI != nil {
			openUI(url)
		}
		return runTerminalShell(ctx, c, out)
	})
}

// startWithSamples starts the cluster, and waits until every node has the sample data.
func (c *cluster) startWithSamples(ctx context.Context) error {
	for _, step := range []func(context.Context) error{c.start, c.announceAll, c.createLocks, c.registerSamples, c.storeConfig} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	_, err := c.waitEqual(ctx, c.nodes, sampleKeyspaces...)
	return err
}

// withCluster calls fn with a cluster that is not started yet. Afterwards it stops
// the nodes and deletes their data.
func withCluster(ctx context.Context, o Options, fn func(*cluster) error) (err error) {
	if o.Nodes < 3 || o.Nodes > MaxNodes {
		return usererr.Usagef("--nodes %d: a demo has 3 to %d nodes", o.Nodes, MaxNodes)
	}
	dir, err := os.MkdirTemp("", "meshkv-demo-")
	if err != nil {
		return fmt.Errorf("create a directory for the demo's data: %w", err)
	}
	defer os.RemoveAll(dir)
	c := newCluster(o.Nodes, dir, cmp.Or(o.Logger, slog.New(slog.DiscardHandler)))
	defer func() { err = cmp.Or(err, c.stop(context.WithoutCancel(ctx))) }()
	return fn(c)
}
