//go:build linux

package failpoints

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/jepsen/lab"
)

// A harness is a cluster under client load whose nodes are crashed one at a time. The
// nodes acknowledge a write only after fsync.
type harness struct {
	*lab.Cluster
	socketDir    string // directory of the nodes' failpoint control sockets
	random       *rand.Rand
	loads        []*load
	strong       bool // whether the nodes are servers and loads[0] writes to a strong keyspace
	scratchCount int  // number of scratch keyspaces created so far
	log          io.Writer
}

const (
	strongKeyspace  = "strong"
	scenarioTimeout = 60 * time.Second // bounds one crash, including recovery
	attemptTimeout  = 20 * time.Second // bounds one attempt to reach a failpoint
	largeValue      = 60 << 10
)

// newHarness creates a cluster of one node or of three servers, without starting them.
// If it returns a non-nil harness, the caller must close it, even on error.
func newHarness(binary, dir string, nodes int, random *rand.Rand, out io.Writer) (h *harness, err error) {
	h = &harness{random: random, log: out, strong: nodes > 1}
	if h.socketDir, err = os.MkdirTemp("", "fp"); err != nil { // Unix socket paths must be short
		return nil, err
	}
	o := lab.Options{Kind: "fp", Nodes: nodes, Binary: binary, Dir: dir, Plain: true, Args: []string{"--durability", "fsync"}}
	if h.strong {
		o.Servers = nodes
		h.loads = append(h.loads, newLoad(strongKeyspace))
	}
	data := newLoad("data")
	data.useQuorum = h.strong
	h.loads = append(h.loads, data)
	h.Cluster, err = lab.New(o)
	if err != nil {
		return h, err
	}
	for _, n := range h.Nodes {
		Enable(n, h.socketDir)
	}
	return h, nil
}

func (h *harness) close() error {
	var err error
	if h.Cluster != nil {
		err = h.Cluster.Close()
	}
	return errors.Join(err, os.RemoveAll(h.socketDir))
}

// initialize waits until the started nodes are ready. On a cluster of servers, it then
// creates the strong keyspace.
func (h *harness) initialize(ctx context.Context) error {
	if err := h.awaitReady(ctx, h.Nodes); err != nil || !h.strong {
		return err
	}
	if err := agents.Await(ctx, scenarioTimeout, "the strong keyspace", func(ctx context.Context) error {
		return h.Nodes[0].Do(ctx, "POST", "/v1/keyspaces/"+strongKeyspace, `{"mode":"strong","voters":3}`, nil)
	}); err != nil {
		return err
	}
	return h.AwaitServing(ctx, strongKeyspace, scenarioTimeout)
}

func (h *harness) awaitReady(ctx context.Context, nodes []*lab.Node) error {
	return h.Await(ctx, nodes, scenarioTimeout, "serve", func(n *lab.Node) (bool, error) { return n.Ready(ctx) })
}

// startLoad starts clients that write values of the given size at every node. The
// function stop ends them and waits for their last responses.
func (h *harness) startLoad(ctx context.Context, size int) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	for _, l := range h.loads {
		for _, n := range h.Nodes {
			work.Go(func() { l.run(ctx, n, size) })
		}
	}
	return func() { cancel(); work.Wait() }
}

// awaitProgress waits until each load has had 20 more writes acknowledged.
func (h *harness) awaitProgress(ctx context.Context) error {
	for _, l := range h.loads {
		for before := l.acknowledged(); l.acknowledged() < before+20; {
			if err := wait.Sleep(ctx, 5*time.Millisecond); err != nil {
				return fmt.Errorf("wait for writes to keyspace %s: %w", l.keyspace, err)
			}
		}
	}
	return nil
}

// crashAndCheck kills a node at p's failpoint while clients write, restarts it, and
// returns a description of each key that has the wrong value afterward.
func (h *harness) crashAndCheck(ctx context.Context, p scenario) (violations []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, scenarioTimeout)
	defer cancel()
	try, size := attemptTimeout, 20
	switch p.trigger {
	case byLargeWrites:
		try, size = scenarioTimeout, largeValue
	case byMassDeletion:
		try = scenarioTimeout
	}
	stop := h.startLoad(ctx, size)
	defer stop()
	if err := h.awaitProgress(ctx); err != nil {
		return nil, err
	}
	var n *lab.Node
	var proof string
	var others []*lab.Node
	for { // retry, because the victim may lose its role before it reaches the failpoint
		if n, err = h.victim(ctx, p); err != nil {
			return nil, err
		}
		attempt, cancel := context.WithTimeout(ctx, try)
		proof, others, err = h.kill(attempt, n, p)
		cancel()
		if !errors.Is(err, ErrNotReached) || p.trigger != byWrites || ctx.Err() != nil {
			break
		}
	}
	stop()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", p.point, err)
	}
	for _, n := range append(others, n) {
		if err := h.Start(n); err != nil {
			return nil, err
		}
	}
	if violations, err = h.check(ctx); err != nil {
		return nil, fmt.Errorf("after a kill at %s: %w", p.point, err)
	}
	acked := 0
	for _, l := range h.loads {
		acked += l.acknowledged()
	}
	fmt.Fprintf(h.log, "%s %s; %d writes acknowledged so far, %d violations\n", n.Name, proof, acked, len(violations))
	return violations, nil
}

// victim chooses a node that has the role that p requires.
func (h *harness) victim(ctx context.Context, p scenario) (*lab.Node, error) {
	if p.role == anyNode {
		return h.Nodes[h.random.IntN(len(h.Nodes))], nil
	}
	keyspace := strongKeyspace
	if p.role == placementLeader {
		keyspace = host.System
	}
	leaderNode, _, err := h.AwaitLeader(ctx, keyspace, scenarioTimeout)
	if err != nil || p.role != follower {
		return leaderNode, err
	}
	return h.Others(leaderNode)[h.random.IntN(len(h.Nodes)-1)], nil
}

// kill arms p's failpoint on n and triggers it. It also returns any other nodes that
// the trigger killed, which the caller must restart.
func (h *harness) kill(ctx context.Context, n *lab.Node, p scenario) (proof string, others []*lab.Node, err error) {
	hit := 1 + h.random.IntN(p.maxHit)
	var provoke func(context.Context) error
	call := func(method, path, body string) func(context.Context) error {
		return func(ctx context.Context) error { return n.Do(ctx, method, path, body, nil) }
	}
	switch p.trigger {
	case atRestart:
		if err := n.Kill(); err != nil {
			return "", nil, err
		}
		proof, err = KillAtStart(ctx, h.Cluster, n, h.socketDir, p.point, hit)
		return proof, nil, err
	case byLeaving, byJoining, byRemoval:
		h.scratchCount++
		scratch := fmt.Sprintf("side-%d", h.scratchCount)
		if err := h.createScratch(ctx, n, scratch); err != nil {
			return "", nil, err
		}
		switch p.trigger {
		case byRemoval:
			provoke = call("DELETE", "/v1/keyspaces/"+scratch, "")
		case byLeaving:
			provoke = call("POST", "/v1/keyspaces/"+scratch, `{"leave":true,"force":true}`)
		case byJoining:
			if err := call("POST", "/v1/keyspaces/"+scratch, `{"leave":true,"force":true}`)(ctx); err != nil {
				return "", nil, err
			}
			provoke = call("POST", "/v1/keyspaces/"+scratch, `{"join":true}`)
		}
	case byMassDeletion:
		provoke = func(ctx context.Context) error { return h.fillAndRemove(ctx, n) }
	case byElection:
		leaderNode, _, err := h.AwaitLeader(ctx, strongKeyspace, scenarioTimeout)
		if err != nil {
			return "", nil, err
		}
		others, provoke = []*lab.Node{leaderNode}, func(context.Context) error { return leaderNode.Kill() }
	case byStop:
		provoke = func(context.Context) error { return n.Signal(syscall.SIGTERM) }
	case byLeaseExpiry:
		provoke = call("POST", "/v1/session/"+strongKeyspace, `{"ttl":"1s"}`)
	}
	proof, err = KillAt(ctx, n, h.socketDir, p.point, hit, provoke)
	return proof, others, err
}

// createScratch creates a keyspace with one key, for a trigger to leave, join or
// remove. On servers it is a strong keyspace, so that its removal goes through the
// placement table.
func (h *harness) createScratch(ctx context.Context, n *lab.Node, name string) error {
	if h.strong {
		if err := n.Do(ctx, "POST", "/v1/keyspaces/"+name, `{"mode":"strong","voters":3}`, nil); err != nil {
			return err
		}
	}
	return n.Do(ctx, "PUT", "/v1/kv/"+name+"/key", "value", nil)
}

// check waits until the nodes have converged, then verifies every key on every node and
// returns the violations.
func (h *harness) check(ctx context.Context) (violations []string, err error) {
	if err := h.awaitReady(ctx, h.Nodes); err != nil {
		return nil, err
	}
	for _, l := range h.loads {
		if l.keyspace != strongKeyspace && len(h.Nodes) > 1 {
			if _, _, err := h.Converge(ctx, h.Nodes, l.keyspace, time.Now(), scenarioTimeout); err != nil {
				return nil, err
			}
		}
		for _, n := range h.Nodes {
			found, err := l.check(ctx, n)
			if err != nil {
				return nil, err
			}
			for _, w := range found {
				violations = append(violations, "at "+n.Name+" "+w)
			}
		}
	}
	return violations, nil
}

// Options configures [Alone] and [Servers].
type Options struct {
	Binary string // path returned by Build
	Dir    string // directory for the nodes' data and logs
	Seed   uint64 // seeds the choice of victims and hit counts
	Out    io.Writer
}

// run executes the scenarios on clusters of the given size and returns the violations.
// Each first-start scenario gets a new cluster, and the others share one.
func run(ctx context.Context, o Options, nodes int, scenarios []scenario) (violations []string, err error) {
	random := rand.New(rand.NewPCG(o.Seed, 0))
	var rest, first []scenario
	for _, p := range scenarios {
		if p.trigger == atFirstStart {
			first = append(first, p)
		} else {
			rest = append(rest, p)
		}
	}
	for i, p := range first {
		found, err := runCluster(ctx, o, filepath.Join(o.Dir, fmt.Sprintf("first-%d-%d", nodes, i)), nodes, random, &p, nil)
		if err != nil {
			return violations, err
		}
		violations = append(violations, found...)
	}
	if len(rest) == 0 {
		return violations, nil
	}
	found, err := runCluster(ctx, o, filepath.Join(o.Dir, fmt.Sprintf("all-%d", nodes)), nodes, random, nil, rest)
	return append(violations, found...), err
}

// runCluster executes the scenarios in rest on one new cluster. If first is not nil, it
// instead crashes a node at that failpoint during its first start, and then checks the
// cluster with one ordinary crash.
func runCluster(ctx context.Context, o Options, dir string, nodes int, random *rand.Rand, first *scenario, rest []scenario) (violations []string, err error) {
	h, err := newHarness(o.Binary, dir, nodes, random, o.Out)
	if h != nil {
		defer func() { err = errors.Join(err, h.close()) }()
	}
	if err != nil {
		return nil, err
	}
	starting, cancel := context.WithTimeout(ctx, scenarioTimeout)
	defer cancel()
	for _, n := range h.Nodes[1:] {
		if err := h.Start(n); err != nil {
			return nil, err
		}
	}
	if first != nil {
		proof, err := KillAtStart(starting, h.Cluster, h.Nodes[0], h.socketDir, first.point, 1)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", first.point, err)
		}
		fmt.Fprintf(o.Out, "%s %s during its first start\n", h.Nodes[0].Name, proof)
		rest = []scenario{{"storage.log.after-sync", byWrites, 5, anyNode}} // any failpoint will do to check that the cluster works
	}
	if err := h.Start(h.Nodes[0]); err != nil {
		return nil, err
	}
	if err := h.initialize(starting); err != nil {
		return nil, err
	}
	for _, p := range rest {
		found, err := h.crashAndCheck(ctx, p)
		if err != nil {
			return violations, err
		}
		for _, w := range found {
			violations = append(violations, fmt.Sprintf("after a kill at %s: %s", p.point, w))
		}
	}
	return violations, nil
}

// Alone crashes a single-node cluster at each of the given failpoints in turn. It
// returns a description of each lost or unexpected write.
func Alone(ctx context.Context, o Options, points ...string) (violations []string, err error) {
	return run(ctx, o, 1, selectScenarios(singleNodeScenarios, points))
}

// Servers is like [Alone], but crashes one of three servers at each failpoint.
func Servers(ctx context.Context, o Options, points ...string) (violations []string, err error) {
	return run(ctx, o, 3, selectScenarios(serverScenarios, points))
}

// selectScenarios returns the scenarios for the given failpoints.
func selectScenarios(scenarios []scenario, points []string) (chosen []scenario) {
	for _, p := range scenarios {
		for _, point := range points {
			if p.point == point {
				chosen = append(chosen, p)
			}
		}
	}
	return chosen
}
