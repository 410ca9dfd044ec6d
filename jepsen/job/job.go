//go:build linux

// Package job runs a workload in the background of a Go test that modifies a cluster,
// and then runs the workload's checker on the history.
package job

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// A Job is a running workload with its own history.
type Job struct {
	t      *testing.T
	ctx    context.Context
	w      workload.Workload
	site   *workload.Site
	path   string
	cancel context.CancelFunc
	wg     sync.WaitGroup

	closed bool // the history file is complete
}

// Start is like [Of], but looks the workload up by name.
func Start(t *testing.T, ctx context.Context, c *lab.Cluster, keyspace, name string) *Job {
	t.Helper()
	w, known := workload.Find(name)
	if !known {
		t.Fatalf("unknown workload %q", name)
	}
	return Of(t, ctx, c, keyspace, w)
}

// Of starts w with one client per node. The clients run until the job is stopped or the
// test ends.
func Of(t *testing.T, ctx context.Context, c *lab.Cluster, keyspace string, w workload.Workload) *Job {
	t.Helper()
	j := &Job{t: t, ctx: ctx, w: w, path: filepath.Join(t.TempDir(), "history.jsonl")}
	h, err := history.Create(j.path)
	if err != nil {
		t.Fatal(err)
	}
	j.site = &workload.Site{Nodes: workload.NodesOf(c.Nodes), History: h, Keyspace: keyspace, Seed: tier.Seed(t), Clients: 1, Pace: 20 * time.Millisecond}
	working, end := context.WithCancel(ctx)
	j.cancel = end
	j.wg.Go(func() {
		if err := w.Run(working, j.site); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(j.Stop)
	return j
}

// Stop stops the clients and waits for them.
func (j *Job) Stop() {
	j.cancel()
	j.wg.Wait()
}

// Done returns the number of operations that have succeeded.
func (j *Job) Done() (n int) {
	for _, outcomes := range j.site.History.Counts() {
		n += outcomes[history.OK]
	}
	return n
}

// Now returns the current time on the history's clock.
func (j *Job) Now() time.Duration { return j.site.History.Now() }

// Progress waits until n more operations have succeeded.
func (j *Job) Progress(n int) {
	j.t.Helper()
	from := j.Done()
	for tick := time.NewTicker(10 * time.Millisecond); j.Done() < from+n; {
		select {
		case <-tick.C:
		case <-j.ctx.Done():
			j.t.Fatalf("%s: %d more operations succeeded, want %d", j.w.Name, j.Done()-from, n)
		}
	}
}

// Judge stops the job, performs the workload's final reads on the remaining nodes, and
// fails the test unless the checker passes the history.
func (j *Job) Judge(remaining []*lab.Node) {
	j.t.Helper()
	j.Stop()
	j.site.Nodes = workload.NodesOf(remaining)
	if j.w.Finish != nil {
		if err := j.w.Finish(j.ctx, j.site); err != nil {
			j.t.Error(err)
		}
	}
	v := j.w.Check(j.Ops())
	for _, a := range v.Anomalies {
		j.t.Errorf("%s: %v", j.w.Name, a)
	}
	if v.Answer() != check.Pass {
		j.t.Errorf("%s: %s %v", j.w.Name, v.Answer(), v.Undecided)
	}
	j.t.Log(j.w.Name, v.Notes)
}

// Ops closes and returns the history of a stopped job.
func (j *Job) Ops() []history.Op {
	j.t.Helper()
	if !j.closed {
		j.closed = true
		if err := j.site.History.Close(); err != nil {
			j.t.Fatal(err)
		}
	}
	ops, err := history.ReadFile(j.path)
	if err != nil {
		j.t.Fatal(err)
	}
	return ops
}
