package main

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/bench/peer"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A figure is one measurement from one run. The report shows the median of the figures
// with the same name.
type figure struct {
	name  string
	value float64
	unit  string
}

// valueBytes is the size of all values.
const valueBytes = 100

// A scenario measures one run of one system.
type scenario struct {
	name  string
	nodes int
	keys  int // number of keys written, if large; presizes the recorders
	run   func(ctx context.Context, c *cluster) ([]figure, error)
	// skip returns the reason for leaving a system out, or "" to run it.
	skip func(s *system) string
	// rounds returns how many of the requested rounds to run for a system.
	rounds func(s *system, rounds int) int
}

func skipNone(*system) string { return "" }

func skipStateless(s *system) string {
	if !s.stateful {
		return "keeps no state"
	}
	return ""
}

// skipUnloadable returns a skip function for a scenario that preloads the given number
// of keys.
func skipUnloadable(keys int) func(*system) string {
	return func(s *system) string {
		if s.name == "NetworkDB" && keys > 10_000 {
			return "cannot be loaded with so many keys in minutes"
		}
		return skipStateless(s)
	}
}

func skipOthers(s *system) string {
	if s.name != "meshkv" {
		return "not compared"
	}
	return ""
}

func allRounds(_ *system, rounds int) int { return rounds }

// oneRoundForOthers limits other systems to one round, for scenarios that take them
// minutes.
func oneRoundForOthers(s *system, rounds int) int {
	if s.name == "meshkv" {
		return rounds
	}
	return min(rounds, 1)
}

func scenarios() []scenario {
	var list []scenario
	for _, n := range []int{3, 16, 64} {
		list = append(list, scenario{name: fmt.Sprintf("propagation-%d", n), nodes: n, run: propagation, skip: skipNone, rounds: allRounds})
	}
	for _, n := range []int{3, 16} {
		for _, puts := range []int{1_000, 10_000} {
			list = append(list, scenario{
				name: fmt.Sprintf("burst-%d-%d", n, puts), nodes: n, skip: skipNone, rounds: oneRoundForOthers,
				run: func(ctx context.Context, c *cluster) ([]figure, error) { return burst(ctx, c, puts) },
			})
		}
	}
	for _, rate := range []int{10, 100, 1_000, 5_000, 10_000} {
		length := 20 * time.Second
		skip := skipNone
		if rate == 5_000 {
			length, skip = time.Minute, skipOthers
		}
		list = append(list, scenario{
			name: fmt.Sprintf("sustained-16-%d", rate), nodes: 16, skip: skip, rounds: oneRoundForOthers,
			keys: rate * int(length/time.Second),
			run:  func(ctx context.Context, c *cluster) ([]figure, error) { return sustained(ctx, c, rate, length) },
		})
	}
	for _, keys := range []int{10_000, 100_000} {
		list = append(list, scenario{
			name: fmt.Sprintf("join-%d", keys), nodes: 3, keys: keys, skip: skipUnloadable(keys), rounds: oneRoundForOthers,
			run: func(ctx context.Context, c *cluster) ([]figure, error) { return join(ctx, c, keys) },
		})
	}
	for _, keys := range []int{0, 10_000, 100_000} {
		list = append(list, scenario{
			name: fmt.Sprintf("idle-%d", keys), nodes: 3, skip: skipUnloadable(keys), rounds: oneRoundForOthers,
			run: func(ctx context.Context, c *cluster) ([]figure, error) { return idle(ctx, c, keys) },
		})
	}
	list = append(list, scenario{name: "copies-64", nodes: 64, run: copies, skip: skipOthers, rounds: allRounds})
	return list
}

// propagation makes spaced puts at one node, and measures when each has reached all
// nodes.
func propagation(ctx context.Context, c *cluster) ([]figure, error) {
	puts := 200
	if c.sys.name != "meshkv" {
		puts = 20
	}
	reply, err := c.put(0, &peer.Request{Prefix: "p/", Count: puts, Size: valueBytes, Every: int64(c.sys.putInterval)}, time.Duration(puts)*c.sys.putInterval+time.Minute)
	if err != nil {
		return nil, err
	}
	if _, _, err := c.await(ctx, "p/", puts, 30*time.Second); err != nil {
		return nil, err
	}
	lags, missing, err := c.lags("p/", reply.Puts)
	if err != nil {
		return nil, err
	}
	return []figure{
		{"last node p50", measure.Percentile(lags, 50), "ms"},
		{"last node p99", measure.Percentile(lags, 99), "ms"},
		{"last node max", measure.Percentile(lags, 100), "ms"},
		{"puts that some node missed", float64(missing), ""},
	}, nil
}

// lags returns the milliseconds that each put took to reach all nodes, and the
// number of puts that did not reach all of them.
func (c *cluster) lags(prefix string, puts map[string]int64) (lags []float64, missing int, err error) {
	seen, err := c.seen(peer.OpArrivals, prefix)
	if err != nil {
		return nil, 0, err
	}
	for key, at := range puts {
		last := int64(0)
		for _, s := range seen {
			arrived, ok := s.Arrivals[key]
			if !ok {
				last = -1
				break
			}
			last = max(last, arrived)
		}
		if last < 0 {
			missing++
			continue
		}
		lags = append(lags, float64(last-at)/1e6)
	}
	return lags, missing, nil
}

// burst makes puts at one node as fast as possible, and measures the time until all
// nodes have all of them.
func burst(ctx context.Context, c *cluster, puts int) ([]figure, error) {
	before, err := c.usage(false)
	if err != nil {
		return nil, err
	}
	begin := time.Now().UnixNano()
	if _, err := c.put(0, &peer.Request{Prefix: "b/", Count: puts, Size: valueBytes}, 3*time.Minute); err != nil {
		return nil, err
	}
	last, share, err := c.await(ctx, "b/", puts, c.sys.burstTimeout)
	if err != nil {
		return nil, err
	}
	after, err := c.usage(false)
	if err != nil {
		return nil, err
	}
	return []figure{
		{"until the last arrival", float64(last-begin) / 1e9, "s"},
		{"arrived", 100 * share, "%"},
		{"bytes at the device", float64(after.NetBytes-before.NetBytes) / 1e6, "MB"},
		{"CPU of all nodes", float64(after.CPUNs-before.CPUNs) / 1e9, "s"},
	}, nil
}

// sustained makes rate puts per second in total, spread evenly over the nodes.
func sustained(ctx context.Context, c *cluster, rate int, length time.Duration) ([]figure, error) {
	before, err := c.usage(false)
	if err != nil {
		return nil, err
	}
	counted, err := c.stats()
	if err != nil {
		return nil, err
	}
	each := max(1, rate*int(length/time.Second)/len(c.nodes))
	every := length / time.Duration(each)
	puts, err := c.putAll(peer.Request{Prefix: "s/", Count: each, Size: valueBytes, Every: int64(every)}, length+2*time.Minute)
	if err != nil {
		return nil, err
	}
	if _, _, err = c.await(ctx, "s/", each*len(c.nodes), min(c.sys.burstTimeout, 30*time.Second)); err != nil {
		return nil, err
	}
	after, err := c.usage(false)
	if err != nil {
		return nil, err
	}
	lags, missing, err := c.lags("s/", puts)
	if err != nil {
		return nil, err
	}
	figures := []figure{
		{"last node p50", measure.Percentile(lags, 50), "ms"},
		{"last node p99", measure.Percentile(lags, 99), "ms"},
		{"puts that all nodes have", 100 * float64(len(lags)) / float64(len(lags)+missing), "%"},
		{"CPU of all nodes", float64(after.CPUNs-before.CPUNs) / 1e9, "s"},
		{"bytes at the device", float64(after.NetBytes-before.NetBytes) / 1e6, "MB"},
	}
	if c.sys.name == "meshkv" {
		now, err := c.stats()
		if err != nil {
			return nil, err
		}
		delta := func(name string) float64 { return float64(now[name] - counted[name]) }
		pushed := float64(len(puts) * (len(c.nodes) - 1))
		figures = append(figures,
			figure{"ops left to sessions", pushed - delta("OpsApplied"), ""},
			figure{"copies of an op a node", (delta("OpsApplied") + delta("OpsDuplicate")) / pushed, ""},
			figure{"sessions", delta("SessionsDone"), ""},
		)
	}
	return figures, nil
}

const (
	// keysPrefix is the prefix of the keys that are preloaded before a measurement.
	keysPrefix = "k/"
	// joins is the number of nodes that join, one at a time, in the join scenario.
	joins = 5
)

// fillKeys puts keys at the first node and waits until all nodes have them.
func fillKeys(ctx context.Context, c *cluster, keys int) error {
	if keys == 0 {
		return nil
	}
	if _, err := c.put(0, &peer.Request{Prefix: keysPrefix, Count: keys, Size: valueBytes}, 5*time.Minute); err != nil {
		return err
	}
	limit := 5 * time.Minute
	_, share, err := c.awaitKeys(ctx, c.procs, keys, limit)
	if err == nil && share < 1 {
		return fmt.Errorf("%s: only %.1f %% of the keys arrived within %s", c.sys.name, 100*share, limit)
	}
	return err
}

// join measures the time from launching a new node's process until that node has all
// keys. It repeats this for several nodes, one at a time.
func join(ctx context.Context, c *cluster, keys int) (figures []figure, err error) {
	if err := fillKeys(ctx, c, keys); err != nil {
		return nil, err
	}
	for range joins {
		if err := wait.Sleep(ctx, 5*time.Second); err != nil {
			return nil, err
		}
		before, err := c.usage(false)
		if err != nil {
			return nil, err
		}
		begin := time.Now()
		if err := c.add(1); err != nil {
			return nil, err
		}
		last, share, err := c.awaitKeys(ctx, c.procs[len(c.procs)-1:], keys, time.Minute)
		if err != nil {
			return nil, err
		}
		if share < 1 {
			figures = append(figures, figure{"keys that came in a minute", 100 * share, "%"})
			continue
		}
		after, err := c.usage(false)
		if err != nil {
			return nil, err
		}
		figures = append(figures,
			figure{"until all keys are there", float64(last-begin.UnixNano()) / 1e6, "ms"},
			figure{"bytes at the device", float64(after.NetBytes-before.NetBytes) / 1e6, "MB"})
		c.killNewest()
	}
	return figures, nil
}

// idle measures traffic, CPU and memory during a minute without writes.
func idle(ctx context.Context, c *cluster, keys int) ([]figure, error) {
	empty, err := c.usage(true)
	if err != nil {
		return nil, err
	}
	if err := fillKeys(ctx, c, keys); err != nil {
		return nil, err
	}
	if _, err := c.ask(&peer.Request{Op: peer.OpForget, Prefix: ""}); err != nil {
		return nil, err
	}
	if err := wait.Sleep(ctx, 75*time.Second); err != nil { // let the activity caused by loading finish
		return nil, err
	}
	before, err := c.usage(true)
	if err != nil {
		return nil, err
	}
	if err := wait.Sleep(ctx, time.Minute); err != nil {
		return nil, err
	}
	after, err := c.usage(false)
	if err != nil {
		return nil, err
	}
	figures := []figure{
		{"bytes at the device a minute", float64(after.NetBytes-before.NetBytes) / 1024, "KiB"},
		{"CPU of each node", 100 * float64(after.CPUNs-before.CPUNs) / 60e9 / float64(len(c.nodes)), "% of a core"},
		{"RSS of each node", float64(after.RSSBytes) / float64(len(c.nodes)) / (1 << 20), "MiB"},
	}
	if keys > 0 {
		figures = append(figures, figure{"heap a key and node", float64(before.Heap-empty.Heap) / float64(keys*len(c.nodes)), "B"})
	}
	return figures, nil
}

// copies measures how many copies of each op a node receives once the broadcast trees
// have formed.
func copies(ctx context.Context, c *cluster) ([]figure, error) {
	const learn, measured = 100, 500
	for i, count := range []int{learn, measured} {
		before, err := c.stats()
		if err != nil {
			return nil, err
		}
		prefix := fmt.Sprintf("c%d/", i)
		if _, err := c.put(0, &peer.Request{Prefix: prefix, Count: count, Size: valueBytes, Every: int64(20 * time.Millisecond)}, time.Minute); err != nil {
			return nil, err
		}
		if _, _, err := c.await(ctx, prefix, count, 30*time.Second); err != nil {
			return nil, err
		}
		if i == 0 {
			continue
		}
		after, err := c.stats()
		if err != nil {
			return nil, err
		}
		applied, twice := after["OpsApplied"]-before["OpsApplied"], after["OpsDuplicate"]-before["OpsDuplicate"]
		return []figure{
			{"copies of an op a node", float64(applied+twice) / float64(count*(len(c.nodes)-1)), ""},
			{"links a node", float64(after["links"]) / float64(len(c.nodes)), ""},
		}, nil
	}
	return nil, nil
}
