//go:build linux

package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

const (
	keyspace = "jepsen"
	// healTimeout bounds the time from the end of the last fault until the cluster has
	// converged.
	healTimeout = time.Minute
)

// Run executes one run and checks its history. An error means that the run could not be
// started or completed; anomalies are reported in the Result.
func Run(ctx context.Context, o Options, progress io.Writer) (r *Result, err error) {
	w, kinds, err := o.resolve()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	a := artifacts{o.Dir}
	if err := a.writeOptions(&o); err != nil {
		return nil, err
	}
	if o.Binary == "" && o.built == "" {
		if err := o.Build(ctx, o.Dir); err != nil {
			return nil, err
		}
		defer os.Remove(o.built)
	}
	servers, args := 0, []string(nil)
	if w.Strong {
		servers, args = o.Nodes, []string{"--log-level", "debug"} // the stall fault blocks on a Raft log message
	}
	cluster := lab.Options{Kind: "mkvjep", Nodes: o.Nodes, Servers: servers, Binary: cmp.Or(o.Binary, o.built), Dir: filepath.Join(o.Dir, "nodes"), Plain: o.Plain, Args: args, Secured: o.Secured}
	if w.Consul {
		cluster.Args = append(cluster.Args, lab.ConsulArgs(keyspace)...)
	}
	if w.Etcd {
		cluster.Etcd = keyspace
	}
	if w.Redis {
		cluster.Args = append(cluster.Args, lab.RedisArgs(keyspace)...)
	}
	if err := configureForFaults(ctx, &o, kinds, &cluster); err != nil {
		return nil, err
	}
	if cluster.Lossy != "" {
		defer os.Remove(cluster.Lossy)
	}
	t := &scheduler{kinds: kinds, required: w.RequiredFault, exact: o.Exact, time: o.Time, progress: progress}
	execErr := Execute(ctx, cluster, a.history(), func(c *lab.Cluster, s *workload.Site) error {
		s.Seed, s.Clients, s.Pace, s.Faults = o.Seed, o.Clients, o.Pace, o.Faults
		if slices.ContainsFunc(kinds, func(k nemesis.Kind) bool { return k.LosesData }) {
			s.Acks = client.AcksQuorum
		}
		fmt.Fprintf(progress, "%s: %d nodes, %d clients each, seed %d\n", w.Name, o.Nodes, o.Clients, o.Seed)
		if err := errors.Join(runWorkload(ctx, c, s, w, t), a.writeFaults(t.injected)); err != nil {
			return err
		}
		r = &Result{Options: o, Counts: s.History.Counts(), Faults: t.injected, Skipped: t.skipped}
		return nil
	})
	if r == nil {
		return nil, execErr
	}
	// Check the history even if the cluster then failed to shut down cleanly.
	if r.Verdict, err = Check(o.Dir); err != nil {
		return nil, errors.Join(execErr, err)
	}
	return r, errors.Join(execErr, a.writeResult(r))
}

// Execute starts a cluster, calls test with it and a Site that records a history in historyFile,
// and then shuts the cluster down. If the cluster has servers, the Site's keyspace is
// created as a strong keyspace with up to five voters. The test sets the Site's remaining
// fields.
func Execute(ctx context.Context, cluster lab.Options, historyFile string, test func(*lab.Cluster, *workload.Site) error) (err error) {
	c, err := lab.New(cluster)
	if c != nil {
		defer func() { err = errors.Join(err, c.Close()) }()
	}
	if err != nil {
		return err
	}
	if err := c.StartAll(ctx); err != nil {
		return err
	}
	if n := cluster.Servers; n > 0 {
		voters := min(5, n-(1-n%2)) // always odd
		if err := c.CreateStrong(ctx, keyspace, voters, healTimeout); err != nil {
			return err
		}
		if err := c.AwaitVoters(ctx, keyspace, voters, healTimeout); err != nil {
			return err
		}
	}
	h, err := history.Create(historyFile)
	if err != nil {
		return err
	}
	err = test(c, &workload.Site{Nodes: workload.NodesOf(c.Nodes), History: h, Keyspace: keyspace})
	return errors.Join(err, h.Close())
}

// runWorkload runs the workload and the nemesis, waits for the cluster to recover, and
// performs the workload's final reads.
func runWorkload(ctx context.Context, c *lab.Cluster, s *workload.Site, w workload.Workload, t *scheduler) error {
	working, stop := context.WithCancel(ctx)
	defer stop()
	done := make(chan error, 1)
	go func() { done <- w.Run(working, s) }()
	err := t.run(ctx, c, s, w.Strong)
	stop()
	if err = errors.Join(err, <-done, ctx.Err()); err != nil {
		return err
	}
	awaitRecovery(ctx, c, s, w.Strong)
	if w.Finish == nil {
		return nil
	}
	return w.Finish(ctx, s)
}

// awaitRecovery waits until the cluster has converged, and records the wait in the
// history, where check.Run evaluates it.
func awaitRecovery(ctx context.Context, c *lab.Cluster, s *workload.Site, strong bool) {
	began := time.Now()
	s.History.Do(history.Op{Client: -1, Name: check.HealedOp}, nil, func() (any, history.Outcome, error) {
		err := c.AwaitMembers(ctx, healTimeout)
		if err == nil { // a fail-fast client needs a moment to reconnect
			err = c.Await(ctx, c.Nodes, healTimeout, "respond to its clients", func(n *lab.Node) (bool, error) {
				at, err := n.Client(ctx)
				if err == nil {
					_, err = at.Status(ctx)
				}
				return err == nil, err
			})
		}
		if err == nil && strong {
			err = c.AwaitServing(ctx, s.Keyspace, healTimeout)
		} else if err == nil {
			_, _, err = c.Converge(ctx, c.Nodes, s.Keyspace, time.Now(), healTimeout)
		}
		if err != nil {
			return nil, history.Failed, err
		}
		return time.Since(began), history.OK, nil
	})
}
