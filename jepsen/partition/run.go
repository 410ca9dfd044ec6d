//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/campaign"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/process"
	"github.com/meshkv/meshkv/jepsen/workload"
)

const (
	keyspaceName = "partition" // the eventual keyspace
	strongVoters = 5

	// recoveryLimit bounds the time from the end of a --trouble fault until all nodes have
	// converged and see each other. It also bounds the time from the last write until nodes
	// that can reach each other have converged during the fault.
	recoveryLimit = 30 * time.Second
	// strongRecoveryLimit bounds the time from healing until every node serves the strong keyspace.
	strongRecoveryLimit = time.Minute
	// notReadyLimit is when an isolated node must report that it is not ready: 30 s after
	// it has detected its isolation, plus the time that detection takes.
	notReadyLimit = 45 * time.Second
)

// options configure one run.
type options struct {
	scenario scenario
	nodes    int
	duration time.Duration // how long the workload runs under the fault
	seed     uint64
	clients  int           // clients per node, in addition to the availability probe
	pace     time.Duration // delay between a client's operations
	strong   bool          // also run a workload on a strong keyspace; only for the partition
	slack    int           // factor that relaxes the time limits; at least 1
	binary   string        // path of meshkv; empty to build it
}

// relaxed returns a time limit multiplied by the slack.
func (o *options) relaxed(limit time.Duration) time.Duration { return time.Duration(o.slack) * limit }

// healLimit returns how long digests may differ after the fault is healed.
func (o *options) healLimit() time.Duration {
	switch {
	case o.scenario != partition:
		return recoveryLimit
	case o.nodes <= 5:
		return o.relaxed(5 * time.Second)
	}
	return o.relaxed(30 * time.Second)
}

// A test is the state of one run. Checks of the cluster's state add to verdict as the script
// proceeds, on the script's goroutine. The clients' operations are checked afterward, from
// the history.
type test struct {
	options
	cluster *lab.Cluster
	site    *workload.Site // on the eventual keyspace

	// With --strong, the replicas workload runs on the strong keyspace, one client per node.
	strongSite     *workload.Site
	strongWorkload workload.Workload

	// sides holds the groups of nodes that can replicate among themselves. If the fault does
	// not divide the cluster, side 0 has all nodes and side 1 is empty.
	sides   [2][]*lab.Node
	start   time.Duration // when the workload started, on the history's clock
	fault   history.Fault
	verdict check.Verdict
}

// run executes one scenario in a temporary directory, and returns the verdict and the key
// coverage. An error means that the run could not be completed.
func run(ctx context.Context, o options, progress io.Writer) (v check.Verdict, c coverage, err error) {
	if err := lab.Probe(); err != nil {
		return v, c, err
	}
	dir, binary, remove, err := process.Prepare(ctx, "partition", o.binary, "")
	defer remove()
	if err != nil {
		return v, c, err
	}
	fmt.Fprintf(progress, "seed %d\n", o.seed)
	cluster := lab.Options{Kind: "mkvpart", Nodes: o.nodes, Binary: binary, Dir: dir}
	if o.strong {
		cluster.Servers = strongVoters
	}
	t, historyFile := &test{options: o}, filepath.Join(dir, "history.jsonl")
	if err := campaign.Execute(ctx, cluster, historyFile, func(c *lab.Cluster, s *workload.Site) error {
		t.cluster = c
		s.Seed, s.Clients, s.Pace = o.seed, 1, o.pace
		eventual := *s
		eventual.Keyspace = keyspaceName
		t.site = &eventual
		if o.strong && o.scenario == partition {
			t.strongSite = s
			t.strongWorkload, _ = workload.Find("replicas")
		}
		return t.script(ctx, progress)
	}); err != nil {
		return v, c, err
	}
	ops, err := history.ReadFile(historyFile)
	if err != nil {
		return v, c, err
	}
	v, c = t.check(ops)
	return v, c, nil
}

// script seeds the keyspace, runs the clients under the fault, waits for the cluster to
// recover, and performs the final reads.
func (t *test) script(ctx context.Context, progress io.Writer) error {
	s := t.site
	keys, err := t.seedKeys(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(progress, "%d nodes have %d keys\n", t.nodes, len(keys))

	monitoring, stopMonitors := context.WithCancel(ctx)
	var monitors sync.WaitGroup
	defer monitors.Wait()
	defer stopMonitors()
	if t.scenario != partition {
		monitors.Go(func() { t.eachNode(monitoring, t.monitorHeartbeats) })
		monitors.Go(func() { t.eachNode(monitoring, t.monitorMembers) })
	}

	kind, known := nemesis.Find(t.scenario.fault)
	if !known {
		return fmt.Errorf("unknown fault %q", t.scenario.fault)
	}
	var before repairs
	var faultErr error
	scene := &nemesis.Scene{Cluster: t.cluster, Rand: s.Rand(-1), Eventual: keyspaceName}
	t.fault, err = campaign.Inject(ctx, s.History, scene, kind, progress, func(f nemesis.Fault) {
		fmt.Fprintln(progress, f.What)
		for _, n := range t.cluster.Nodes {
			side := 0
			if t.scenario.divides && slices.Contains(f.Sides[1], n.Name) {
				side = 1
			}
			t.sides[side] = append(t.sides[side], n)
		}
		if faultErr = t.duringFault(ctx, keys); faultErr == nil {
			before, faultErr = t.countRepairs(ctx)
		}
	})
	if err = errors.Join(faultErr, err); err != nil {
		return err
	}
	if err := t.awaitRecovery(ctx); err != nil {
		return err
	}
	after, err := t.countRepairs(ctx)
	if err != nil {
		return err
	}
	t.verdict.Note("recovery took %d ops and %d anti-entropy rounds, summed over all nodes", after.ops-before.ops, after.rounds-before.rounds)

	t.listAll(ctx, finalListOp)
	wait.Sleep(ctx, 2*time.Second) // a deleted key may reappear only once the cluster is idle
	t.listAll(ctx, finalListOp)
	return ctx.Err()
}

// duringFault runs the clients, and then checks the cluster before the fault is healed.
func (t *test) duringFault(ctx context.Context, keys []string) error {
	t.start = t.site.History.Now()
	working, stop := context.WithTimeout(ctx, t.duration)
	defer stop()
	var strong sync.WaitGroup
	var strongErr error
	if t.strongSite != nil {
		strong.Go(func() { strongErr = t.strongWorkload.Run(working, t.strongSite) })
	}
	t.runClients(working, keys)
	strong.Wait()
	if err := errors.Join(strongErr, ctx.Err()); err != nil {
		return err
	}
	var err error
	if t.scenario == partition {
		err = t.checkDiverged(ctx)
	} else {
		t.checkSidesConverge(ctx)
		err = t.checkReadiness(ctx)
	}
	t.listAll(ctx, faultListOp)
	return err
}

// checkDiverged makes the run inconclusive unless the two sides have different digests.
func (t *test) checkDiverged(ctx context.Context) error {
	a, errA := t.sides[0][0].Digest(ctx, keyspaceName)
	b, errB := t.sides[1][0].Digest(ctx, keyspaceName)
	if a == b {
		t.verdict.Inconclusive("both sides have equal digests before healing")
	}
	return errors.Join(errA, errB)
}

// checkSidesConverge checks that the nodes of each side converge while the fault lasts.
func (t *test) checkSidesConverge(ctx context.Context) {
	lastWrite := time.Now()
	for _, side := range t.sides {
		if len(side) == 0 {
			continue
		}
		took, _, err := t.cluster.Converge(ctx, side, keyspaceName, lastWrite, t.relaxed(recoveryLimit))
		if err != nil {
			t.verdict.AddAnomaly("differ", nil, "%s, during the fault: %v", nodeList(side), err)
		} else if len(side) > 1 {
			t.verdict.Note("%s: converged %v after the last write, during the fault", nodeList(side), took.Round(time.Millisecond))
		}
	}
}

// checkReadiness checks, once a node has been isolated for notReadyLimit, that exactly the
// nodes that see a live peer report being ready.
func (t *test) checkReadiness(ctx context.Context) error {
	elapsed := t.site.History.Now() - t.start
	if !t.scenario.isolates || elapsed < notReadyLimit {
		return nil
	}
	for _, n := range t.cluster.Nodes {
		ready, readyErr := n.Ready(ctx)
		alive, aliveErr := n.Alive(ctx)
		if err := errors.Join(readyErr, aliveErr); err != nil {
			return fmt.Errorf("check the readiness of %s: %w", n.Name, err)
		}
		if ready != (alive > 1) {
			t.verdict.AddAnomaly("wrong readiness", nil, "%s sees %d live members after %v, but ready is %v", n.Name, alive, elapsed.Round(time.Second), ready)
		}
	}
	return nil
}

// awaitRecovery checks that the cluster recovers in time after the fault is healed.
func (t *test) awaitRecovery(ctx context.Context) error {
	s, healed := t.site, time.Now()
	var strong sync.WaitGroup
	var strongErr error
	var strongTook time.Duration
	if t.strongSite != nil {
		strong.Go(func() {
			strongErr = t.cluster.AwaitServing(ctx, t.strongSite.Keyspace, strongRecoveryLimit)
			strongTook = time.Since(healed)
		})
	}
	s.History.Do(history.Op{Client: harness, Name: check.HealedOp}, nil, func() (any, history.Outcome, error) {
		digests, clocks, err := t.cluster.Converge(ctx, t.cluster.Nodes, keyspaceName, healed, time.Minute)
		t.verdict.Note("healed: digests equal after %v, clocks after %v (limit %v)", digests.Round(time.Millisecond), clocks.Round(time.Millisecond), t.healLimit())
		if digests > t.healLimit() {
			t.verdict.AddAnomaly("slow recovery", nil, "digests differed for %v after healing; the limit is %v", digests, t.healLimit())
		}
		if err != nil {
			return nil, history.Failed, err
		}
		return nil, history.OK, nil
	})
	strong.Wait()

	switch {
	case t.scenario != partition:
		if err := t.cluster.AwaitMembers(ctx, max(0, recoveryLimit-time.Since(healed))+time.Second); err != nil {
			t.verdict.AddAnomaly("not healed", nil, "%v", err)
		} else {
			t.verdict.Note("members: all see each other %v after healing", time.Since(healed).Round(time.Millisecond))
		}
		if err := t.cluster.Await(ctx, t.cluster.Nodes, recoveryLimit, "become ready", func(n *lab.Node) (bool, error) { return n.Ready(ctx) }); err != nil {
			t.verdict.AddAnomaly("not healed", nil, "%v", err)
		}
	case strongErr != nil:
		t.verdict.AddAnomaly("not healed", nil, "strong keyspace: %v", strongErr)
	case t.strongSite != nil:
		t.verdict.Note("strong: every node serves %v after healing (limit %v)", strongTook.Round(time.Millisecond), strongRecoveryLimit)
		return t.strongWorkload.Finish(ctx, t.strongSite)
	}
	return nil
}

// repairs counts the ops that the nodes have applied and the anti-entropy rounds that they
// have completed.
type repairs struct{ ops, rounds uint64 }

// countRepairs sums the counters of the eventual keyspace over all nodes.
func (t *test) countRepairs(ctx context.Context) (sum repairs, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	for _, n := range t.cluster.Nodes {
		c, err := n.Client(ctx)
		if err != nil {
			return sum, err
		}
		status, err := c.Status(ctx)
		if err != nil {
			return sum, fmt.Errorf("status of %s: %w", n.Name, err)
		}
		for _, ks := range status.Keyspaces {
			if ks.Name == keyspaceName {
				sum.ops += ks.OpsApplied
				sum.rounds += ks.SessionsDone
			}
		}
	}
	return sum, nil
}

// check runs the checkers on the history and merges their verdicts with the script's.
func (t *test) check(ops []history.Op) (v check.Verdict, c coverage) {
	sides := [2][]string{lab.Names(t.sides[0]), lab.Names(t.sides[1])}
	v = checkAvailability(ops, lab.Names(t.cluster.Nodes), t.start, t.duration, t.slack)
	keys, c := checkKeys(ops, sides, t.scenario.receives)
	v.Merge(keys)

	stalls, memberChanges := 0, map[string]int{}
	for _, o := range ops {
		switch o.Name {
		case stallOp:
			if stalls++; t.scenario == partition {
				v.AddAnomaly("slow replication", []int{o.Index}, "%s", o.Error)
			}
		case memberOp:
			memberChanges[o.Key]++
		}
	}
	if t.scenario != partition {
		// A partial fault may delay a minority, so only the lag to a majority is limited.
		limit := t.relaxed(t.scenario.lagLimit)
		v.Merge(checkLag(ops, sides[:], t.nodes/2+1, limit))
		v.Note("%d causal chains timed out after waiting %v for a node", stalls, limit)
		v.Note("members: changes from alive to another status, over all observers: %v", memberChanges)
	}
	if t.strongSite != nil {
		v.Merge(t.strongWorkload.Check(ops))
		v.Merge(checkOneSideWrites(ops, sides))
	}
	v.Merge(t.verdict)
	v.Merge(check.Run(ops, []history.Fault{t.fault}))
	return v, c
}

func nodeList(nodes []*lab.Node) string { return strings.Join(lab.Names(nodes), ",") }
