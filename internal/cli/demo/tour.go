package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// A tour is the scripted demo: a series of steps, each of which checks one guarantee.
// It stops at the first failure.
type tour struct {
	c    *cluster
	left []*demoNode // nodes 1 and 2, on one side of the partition
	rest []*demoNode // the nodes on the other side
}

// A step performs an action and checks its result. do returns a description of what it
// observed, with the measured times.
type step struct {
	what string
	do   func(ctx context.Context) (detail string, err error)
}

// A StepResult is the outcome of one step of the tour.
type StepResult struct {
	Number int // starts at 1
	Name   string
	OK     bool
	Detail string // what the step observed, or why it failed
	Took   time.Duration
}

func newTour(c *cluster) *tour { return &tour{c: c, left: c.nodes[:2], rest: c.nodes[2:]} }

// run executes the steps in order, and reports each result.
func (t *tour) run(ctx context.Context, report func(StepResult) error) error {
	c := t.c
	steps := []step{
		{fmt.Sprintf("start %d nodes", len(c.nodes)), t.start},
		{"write overlay records on every node", t.sample},
		{"put on host-1, see it on the others", t.propagate},
		{"partition 1,2 from the rest, write and delete on both sides", t.split},
		{"each side detects the other as failed, and keeps serving", t.detectFailure},
		{"heal", t.heal},
		{"no deletion was undone, no unseen write was lost", t.checkMerged},
		{fmt.Sprintf("kill %d: its endpoints disappear from the others", len(c.nodes)), t.kill},
		{fmt.Sprintf("restart %d with its old disk: what was deleted meanwhile stays deleted", len(c.nodes)), t.restart},
	}
	// The last survivor of a cluster cannot tell that the others have failed, so these steps need two.
	if len(c.nodes) >= servers+2 {
		steps = append(steps,
			step{"kill every server: DNS keeps following the services", t.loseServers},
			step{"with the servers still down, a change of configuration reaches the other nodes", t.reconfigure})
	}
	for i, s := range steps {
		start := time.Now()
		detail, err := s.do(ctx)
		took := time.Since(start)
		if err != nil && ctx.Err() != nil {
			return err
		}
		if err != nil {
			detail = display.OneLine(err.Error())
		}
		if perr := report(StepResult{Number: i + 1, Name: s.what, OK: err == nil, Detail: detail, Took: took}); perr != nil {
			return perr
		}
		if err != nil {
			return &usererr.Error{Text: fmt.Sprintf("the tour failed at step %d of %d: %s", i+1, len(steps), s.what), Cause: errTour}
		}
	}
	return nil
}

// errTour replaces the cause of a failed step, so that the exit code is 1 whatever the
// cause was.
var errTour = errors.New("a check of the tour failed")

func (t *tour) start(ctx context.Context) (string, error) {
	start := time.Now()
	if err := t.c.start(ctx); err != nil {
		return "", err
	}
	return fmt.Sprintf("every node reaches every other after %v", display.Duration(time.Since(start))), nil
}

func (t *tour) sample(ctx context.Context) (string, error) {
	if err := t.c.announceAll(ctx); err != nil {
		return "", err
	}
	took, err := t.c.waitEqual(ctx, t.c.nodes, sampleKeyspaces...)
	if err != nil {
		return "", err
	}
	want := endpointsPerHost * len(t.c.nodes)
	for _, n := range t.c.nodes {
		keys, err := n.keys(ctx, endpointsKeyspace, "")
		if err != nil {
			return "", err
		}
		if len(keys) != want {
			return "", fmt.Errorf("%s lists %d endpoint records of the sample data, but should list %d", n.name, len(keys), want)
		}
	}
	return fmt.Sprintf("%d endpoints on every node, digests equal %v after the last put", want, display.Duration(took)), nil
}

// propagate measures the time from a put until all other nodes have delivered its watch
// event.
func (t *tour) propagate(ctx context.Context) (string, error) {
	const puts = 25
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var watches []client.Watch
	for _, n := range t.c.nodes[1:] {
		w, err := n.watch(ctx, routesKeyspace, "probe-")
		if err != nil {
			return "", err
		}
		defer w.Close()
		watches = append(watches, w)
	}
	times := make([]time.Duration, 0, puts)
	for i := range puts {
		key := fmt.Sprintf("probe-%02d", i)
		start := time.Now()
		if err := t.c.nodes[0].put(ctx, routesKeyspace, key, []byte("x"), false); err != nil {
			return "", err
		}
		for _, w := range watches {
			if err := awaitPut(ctx, w, key); err != nil {
				return "", err
			}
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return fmt.Sprintf("%d puts, seen by all others after %v (median), %v (slowest)", puts, display.Duration(times[puts/2]), display.Duration(times[puts-1])), nil
}

func awaitPut(ctx context.Context, w client.Watch, key string) error {
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			return fmt.Errorf("watch for a put: %w", err)
		}
		if ev.Type == client.EventPut && ev.Entry.Key == key {
			return nil
		}
	}
}

// splitWrites is the number of bulk writes on each side of the partition, in addition
// to the special keys that the comment of tour.split lists.
const splitWrites = 200

// split writes some keys to all nodes, partitions the cluster, and then writes and
// deletes on both sides:
//
//	gone-left, gone-right   deleted on one side, untouched on the other
//	contested               deleted on the left, concurrently overwritten on the right
//	both                    written on both sides
func (t *tour) split(ctx context.Context) (string, error) {
	for _, key := range []string{"gone-left", "gone-right", "contested", "stale", "kept"} {
		if err := t.c.nodes[0].put(ctx, routesKeyspace, key, []byte("old"), false); err != nil {
			return "", err
		}
	}
	if _, err := t.c.waitEqual(ctx, t.c.nodes, routesKeyspace); err != nil {
		return "", err
	}
	if err := t.c.partition(t.left); err != nil {
		return "", err
	}
	for side, nodes := range map[string][]*demoNode{"left": t.left, "right": t.rest} {
		for i := range splitWrites {
			n := nodes[i%len(nodes)]
			if err := n.put(ctx, routesKeyspace, fmt.Sprintf("%s-%03d", side, i), []byte(n.name), false); err != nil {
				return "", err
			}
		}
		n := nodes[len(nodes)-1]
		if err := n.put(ctx, routesKeyspace, "both", []byte(side), false); err != nil {
			return "", err
		}
		if err := n.del(ctx, routesKeyspace, "gone-"+side); err != nil {
			return "", err
		}
	}
	if err := t.left[0].del(ctx, routesKeyspace, "contested"); err != nil {
		return "", err
	}
	if err := t.rest[0].put(ctx, routesKeyspace, "contested", []byte("new"), false); err != nil {
		return "", err
	}
	return fmt.Sprintf("%d writes and deletions on each side, all served", splitWrites+3), nil
}

func (t *tour) detectFailure(ctx context.Context) (string, error) {
	var slowest time.Duration
	for _, side := range [][]*demoNode{t.left, t.rest} {
		took, err := t.c.waitAlive(ctx, side, len(side))
		if err != nil {
			return "", err
		}
		slowest = max(slowest, took)
		if _, err := t.c.waitEqual(ctx, side, routesKeyspace); err != nil {
			return "", err
		}
	}
	for side, nodes := range map[string][]*demoNode{"left": t.left, "right": t.rest} {
		other := map[string]string{"left": "right", "right": "left"}[side]
		for _, n := range nodes {
			own, err := n.keys(ctx, routesKeyspace, side+"-")
			if err != nil {
				return "", err
			}
			foreign, err := n.keys(ctx, routesKeyspace, other+"-")
			if err != nil {
				return "", err
			}
			if len(own) != splitWrites || len(foreign) != 0 {
				return "", fmt.Errorf("the partition is not in effect: %s has %d keys written on its own side of the partition, and %d written on the other side", n.name, len(own), len(foreign))
			}
		}
	}
	l, err := remote.Digest(ctx, t.left[0].node, routesKeyspace)
	if err != nil {
		return "", err
	}
	r, err := remote.Digest(ctx, t.rest[0].node, routesKeyspace)
	if err != nil {
		return "", err
	}
	if l.Digest == r.Digest {
		return "", errors.New("the two sides of the partition hold different data but report the same digest; this is a bug")
	}
	return fmt.Sprintf("failure detected after another %v; each side has converged, and the sides differ", display.Duration(slowest)), nil
}

func (t *tour) heal(ctx context.Context) (string, error) {
	if err := t.c.faults.heal(); err != nil {
		return "", err
	}
	took, err := t.c.waitEqual(ctx, t.c.nodes, routesKeyspace, nodesKeyspace, endpointsKeyspace)
	if err != nil {
		return "", err
	}
	d, err := remote.Digest(ctx, t.c.nodes[0].node, routesKeyspace)
	if err != nil {
		return "", err
	}
	if err := t.c.waitConnected(ctx, t.c.nodes); err != nil {
		return "", err
	}
	return fmt.Sprintf("equal digests (%s) on all nodes after %v", d.Digest, display.Duration(took)), nil
}

func (t *tour) checkMerged(ctx context.Context) (string, error) {
	for _, n := range t.c.nodes {
		for _, prefix := range []string{"left-", "right-"} {
			keys, err := n.keys(ctx, routesKeyspace, prefix)
			if err != nil {
				return "", err
			}
			if len(keys) != splitWrites {
				return "", fmt.Errorf("after the partition healed, %s has %d of the %d expected keys with prefix %s", n.name, len(keys), splitWrites, prefix)
			}
		}
		if err := t.expect(ctx, n, map[string]string{
			"gone-left": "", "gone-right": "", "contested": "new", "kept": "old", "stale": "old",
		}); err != nil {
			return "", err
		}
	}
	var winner client.Entry
	for i, n := range t.c.nodes {
		e, err := n.get(ctx, routesKeyspace, "both")
		if err != nil {
			return "", fmt.Errorf("%s: %w", n.name, err)
		}
		if i == 0 {
			winner = e
		}
		if e.Version != winner.Version || len(e.Siblings) != 1 {
			return "", fmt.Errorf("%s did not converge after the partition healed: for a key with two concurrent writes, it chose a different winner than the first node, or did not keep both values", n.name)
		}
	}
	return fmt.Sprintf("on all nodes: %d keys of each side, 2 deletions in force, the overwritten key kept, both values of the key written twice (%q is shown)",
		splitWrites, winner.Value), nil
}

// expect checks that node n has the wanted values. An empty value means that the key
// must not exist.
func (t *tour) expect(ctx context.Context, n *demoNode, want map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(want)) {
		e, err := n.get(ctx, routesKeyspace, key)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("%s: get %s: %w", n.name, key, err)
		}
		if got := string(e.Value); got != want[key] {
			return fmt.Errorf("%s shows %q for key %s, not %q", n.name, got, key, want[key])
		}
	}
	return nil
}

func (t *tour) kill(ctx context.Context) (string, error) {
	victim := t.c.last()
	if err := t.c.kill(ctx, victim); err != nil {
		return "", err
	}
	prefix := fmt.Sprintf("10.42.%d.", victim.number)
	took, err := pollUntil(ctx, func(ctx context.Context) (string, error) {
		for _, n := range t.c.running() {
			keys, err := n.keys(ctx, endpointsKeyspace, prefix)
			if err != nil {
				return "", err
			}
			if len(keys) > 0 {
				return fmt.Sprintf("%s lists %d endpoints of %s", n.name, len(keys), victim.name), nil
			}
		}
		return "", nil
	})
	if err != nil {
		return "", err
	}
	// Delete and overwrite keys that the killed node still has on its disk.
	if err := t.c.nodes[1].del(ctx, routesKeyspace, "stale"); err != nil {
		return "", err
	}
	if err := t.c.nodes[0].put(ctx, routesKeyspace, "kept", []byte("new"), false); err != nil {
		return "", err
	}
	return fmt.Sprintf("gone on all others after %v", display.Duration(took)), nil
}

func (t *tour) restart(ctx context.Context) (string, error) {
	victim := t.c.last()
	start := time.Now()
	if err := t.c.restart(ctx, victim); err != nil {
		return "", err
	}
	if err := announce(ctx, victim); err != nil {
		return "", err
	}
	if _, err := t.c.waitEqual(ctx, t.c.nodes, routesKeyspace, nodesKeyspace, endpointsKeyspace); err != nil {
		return "", err
	}
	took := time.Since(start)
	for _, n := range t.c.nodes {
		if err := t.expect(ctx, n, map[string]string{"stale": "", "kept": "new", "gone-left": "", "gone-right": "", "contested": "new"}); err != nil {
			return "", err
		}
	}
	want := endpointsPerHost * len(t.c.nodes)
	if _, err := pollUntil(ctx, func(ctx context.Context) (string, error) {
		for _, n := range t.c.nodes {
			keys, err := n.keys(ctx, endpointsKeyspace, "")
			if err != nil {
				return "", err
			}
			if len(keys) != want {
				return fmt.Sprintf("%s lists %d endpoint records of the sample data, but should list %d", n.name, len(keys), want), nil
			}
		}
		return "", nil
	}); err != nil {
		return "", err
	}
	return fmt.Sprintf("equal digests on all nodes %v after its start; its endpoints are back", display.Duration(took)), nil
}
