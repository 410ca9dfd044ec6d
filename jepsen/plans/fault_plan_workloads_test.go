//go:build linux

package plans

import (
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/operator"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/workload"
)

const (
	// maxServed is the most nodes that have clients of the workloads.
	maxServed = 5
	// minWarmUp is how long the workloads run at full pace before the first step, so that every
	// checker has enough successful operations. A workload may ask for more.
	minWarmUp = 3 * time.Second
)

// virtualWorkloads returns the names of the workloads that need no real processes.
func virtualWorkloads() (names []string) {
	for _, w := range workload.All() {
		if !w.NeedsLab() {
			names = append(names, w.Name)
		}
	}
	return names
}

// The following methods implement workload.Node. Unlike the others, they are safe for
// concurrent use.

func (n *managedNode) String() string { return n.name }

func (n *managedNode) Client(context.Context) (*client.Client, error) {
	if conn := n.process.Load().conn; conn != nil {
		return conn, nil
	}
	return nil, client.ErrUnavailable
}

func (n *managedNode) Pid() int {
	if p := n.process.Load(); !wait.Closed(p.done) {
		return p.pid
	}
	return 0
}

func (n *managedNode) State() (mark uint64, runs bool) {
	p := n.process.Load()
	return p.changes, !p.stopping
}

func (n *managedNode) Full() bool {
	free, size := n.process.Load().machine.Disk.Space()
	justFreed := time.Since(time.Unix(0, n.diskFreed.Load())) <= time.Second // a node polls its free space
	return free < size || justFreed || n.memoryFull.Load()
}

func (n *managedNode) DiskHung() bool { return n.process.Load().machine.Disk.Hung() }

func (n *managedNode) Starved() bool { return n.starvations.Load() > 0 }

func (n *managedNode) Leaving() bool { return n.leaving.Load() }

func (n *managedNode) Skewed() bool { return time.Until(n.process.Load().machine.Now()) != 0 }

// A workloadJob is a workload with its own keyspace and history.
type workloadJob struct {
	workload.Workload
	site *workload.Site
	stop func() error // ends Run, and returns its error
}

func (r *faultRun) historyFile(j *workloadJob) string { return filepath.Join(r.dir, j.Name+".jsonl") }

// startWorkloads runs the plan's workloads, with one client each at some servers, at a
// node behind NAT and at other agents.
func (r *faultRun) startWorkloads() {
	servers, agents := r.servers(), r.filter(func(n *managedNode) bool { return !n.server && !n.partial })
	agents = agents[max(min(r.plan.NAT, len(agents))-1, 0):]
	agents = agents[:min(len(agents), maxServed-2)]
	r.served = slices.Concat(servers[:min(len(servers), maxServed-len(agents))], agents)

	acks, faults := client.AcksLocal, []string{}
	for _, s := range r.plan.Steps {
		faults = append(faults, string(s.Procedure))
		if destroysDisk(s) {
			acks = client.AcksQuorum
		}
	}
	warmUp := minWarmUp
	for _, name := range r.plan.Workloads {
		w, _ := workload.Find(name)
		warmUp = max(warmUp, w.WarmUp)
	}
	r.pacer.unit = time.Duration(max(len(r.nodes), 10)) * 10 * time.Millisecond // every node applies each write
	r.pacer.next, r.pacer.since = make(chan struct{}), time.Now().Add(warmUp)
	for i, name := range r.plan.Workloads {
		if r.feature(name) != nil {
			continue
		}
		w, known := workload.Find(name)
		if !known || w.NeedsLab() {
			r.t.Fatalf("unknown workload %q; use any of %v", name, newSearch().Workloads)
		}
		mode := client.EventualMode
		if w.Strong {
			mode = client.StrongMode
		}
		r.must(r.contact(), "keyspace", "create", name, "--mode", string(mode))
		j := &workloadJob{Workload: w}
		h, err := history.Create(r.historyFile(j))
		if err != nil {
			r.t.Fatal(err)
		}
		r.histories = append(r.histories, r.historyFile(j))
		j.site = &workload.Site{
			Nodes: workload.NodesOf(r.served), History: h, Keyspace: name, Seed: uint64(len(r.plan.String()) + i),
			Clients: 1, Throttle: r.pacer.pause, Faults: faults, Acks: acks,
		}
		time.Sleep(100 * time.Millisecond) // so that the nodes learn the keyspace's mode
		ctx, cancel := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- w.Run(ctx, j.site) }()
		j.stop = sync.OnceValue(func() error {
			cancel()
			return <-done
		})
		r.jobs = append(r.jobs, j)
	}
	time.Sleep(warmUp)
}

func (r *faultRun) stopWorkloads() {
	r.eachJob(func(j *workloadJob) error { return j.stop() })
}

// readers returns the nodes at which the final reads happen: the remaining ones with
// clients, and the newest other one that has all keyspaces.
func (r *faultRun) readers() []*managedNode {
	readers := r.filter(func(n *managedNode) bool { return slices.Contains(r.served, n) })
	others := r.filter(func(n *managedNode) bool { return !n.partial && !slices.Contains(readers, n) })
	return append(readers, others[max(len(others)-1, 0):]...)
}

func (r *faultRun) finishWorkloads() {
	r.notef("final reads")
	readers := workload.NodesOf(r.readers())
	r.eachJob(func(j *workloadJob) error {
		if j.site.Nodes = readers; j.Finish == nil {
			return nil
		}
		return j.Finish(context.Background(), j.site)
	})
}

// eachJob calls f for all workloads concurrently.
func (r *faultRun) eachJob(f func(*workloadJob) error) {
	errs := make([]error, len(r.jobs))
	var wg sync.WaitGroup
	for i, j := range r.jobs {
		wg.Go(func() { errs[i] = f(j) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			r.failf(operator.Unavailable, "workload %s: %v", r.jobs[i].Name, err)
		}
	}
}

// closeHistories completes the history files, also after a violation.
func (r *faultRun) closeHistories() {
	for _, j := range r.jobs {
		_ = j.stop() // stopWorkloads has reported the error, unless a violation came first
		if err := j.site.History.Close(); err != nil {
			r.t.Error(err)
		}
	}
}

// checkHistories runs the workloads' checkers. A history that proves nothing is a violation too.
func (r *faultRun) checkHistories(t *testing.T) *operator.Violation {
	for _, j := range r.jobs {
		ops, err := history.ReadFile(r.historyFile(j))
		if err != nil {
			t.Fatal(err)
		}
		v := j.Check(ops)
		v.Anomalies = slices.DeleteFunc(v.Anomalies, func(a check.Anomaly) bool { return a.Kind == workload.HealthReset && r.crashedOnFaultyDisk })
		switch v.Answer() {
		case check.Fail:
			for _, o := range ops {
				if slices.Contains(v.Anomalies[0].Ops, o.Index) {
					r.notef("%s: %.300s", j.Name, o)
				}
			}
			return operator.Violationf(operator.Anomaly, "%s has %d anomalies; the first is %v", j.Name, len(v.Anomalies), v.Anomalies[0])
		case check.Unknown:
			return operator.Violationf(operator.Inconclusive, "%s: %s", j.Name, v.Undecided[0])
		default:
			r.notef("%s: %d operations; %q", j.Name, len(ops), v.Notes)
		}
	}
	return nil
}

// A pacer concentrates the workloads' operations, and their CPU cost, in bursts around the
// faults. It is safe for concurrent use.
type pacer struct {
	unit time.Duration // the average pause during a burst

	mu    sync.Mutex    // protects the fields below
	since time.Time     // start of the latest burst
	next  chan struct{} // closed and replaced by burst
}

func (p *pacer) burst() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.next)
	p.next, p.since = make(chan struct{}), time.Now()
}

// pause delays a client for longer, the longer ago the latest burst started.
func (p *pacer) pause(ctx context.Context, rng *rand.Rand) {
	p.mu.Lock()
	next, pace := p.next, min(max(time.Since(p.since)/2, p.unit), 20*p.unit)
	p.mu.Unlock()
	select {
	case <-time.After(time.Duration(rng.Int64N(2 * int64(pace)))):
	case <-next:
	case <-ctx.Done():
	}
}
