//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

const (
	// sampled is the number of agents that watch a new service, and that crash.
	sampled = 10
	// warmup is the time for which a new cluster is left alone, so that it counts as idle.
	warmup = 40 * time.Second
	// afterglow is how long a cluster may go on working after a change has become visible.
	// That work counts as the cost of the change.
	afterglow = 3 * time.Second
)

// A fleetRun is one round of the fleet benchmark.
type fleetRun struct {
	nodes   []*testbed.Node
	figures []figure
}

// fleet starts a large cluster, takes it through its daily events, and stops it.
func fleet(p testbed.Product) ([]figure, error) {
	start := time.Now()
	c, err := testbed.Start(p, testbed.Shape{Servers: 3, Agents: *fleetSize - 3})
	if err != nil {
		return nil, err
	}
	defer c.Stop()
	f := &fleetRun{nodes: c.Nodes}
	f.add("start until all agents list all, s", time.Since(start).Seconds())
	used, err := f.cpuTime()
	if err != nil {
		return nil, err
	}
	f.add("CPU time of the start, s", used.Seconds())
	time.Sleep(warmup)
	for _, step := range []func() error{f.idle, f.registerAll, f.newServices, f.crashAndRestart} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	return f.figures, nil
}

func (f *fleetRun) add(name string, value float64) {
	fmt.Fprintf(os.Stderr, "%s: %.2f\n", name, value) // a round takes minutes
	f.figures = append(f.figures, figure{name, value})
}

// cpuTime returns the CPU time that all nodes have used.
func (f *fleetRun) cpuTime() (total time.Duration, err error) {
	times, err := cpuTimes(f.nodes)
	for _, t := range times {
		total += t
	}
	return total, err
}

// cpuDuring returns the CPU time that all nodes use while work runs.
func (f *fleetRun) cpuDuring(work func() error) (time.Duration, error) {
	before, err := f.cpuTime()
	if err == nil {
		err = work()
	}
	if err != nil {
		return 0, err
	}
	after, err := f.cpuTime()
	return after - before, err
}

var anonymousMemory = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

func (f *fleetRun) idle() error {
	period := 10 * *window
	used, err := f.cpuDuring(func() error { time.Sleep(period); return nil })
	if err != nil {
		return err
	}
	f.add("idle CPU per agent, %", 100*used.Seconds()/period.Seconds()/float64(len(f.nodes)))
	var mebibytes []float64
	for _, n := range f.nodes {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		match := anonymousMemory.FindSubmatch(status)
		if match == nil {
			return fmt.Errorf("read the memory of %s: %w", n.Name, err)
		}
		kibibytes, err := strconv.ParseFloat(string(match[1]), 64)
		if err != nil {
			return err
		}
		mebibytes = append(mebibytes, kibibytes/1024)
	}
	f.add("private memory per agent, MiB", median(mebibytes))
	return nil
}

// registerAll registers one instance at each agent in turn.
func (f *fleetRun) registerAll() error {
	used, err := f.cpuDuring(func() error {
		for _, n := range f.nodes {
			if err := n.Client.Agent().ServiceRegister(instance("web", "web")); err != nil {
				return err
			}
		}
		for _, n := range f.watchers() {
			if _, err := awaitPassing(n, "web", len(f.nodes), 0); err != nil {
				return err
			}
		}
		time.Sleep(afterglow)
		return nil
	})
	f.add("CPU time for every agent to register one service, s", used.Seconds())
	return err
}

// watchers returns agents that are no servers, and that do not crash.
func (f *fleetRun) watchers() []*testbed.Node { return f.nodes[writer : writer+sampled] }

// newServices measures the time from a registration until a blocking query at another agent
// returns it. Each service is registered at a different agent.
func (f *fleetRun) newServices() error {
	var samples []float64
	for i, origin := range f.nodes[len(f.nodes)-sampled:] {
		service, seen, errs := serviceName(i), make([]time.Time, sampled), make([]error, sampled)
		var queries sync.WaitGroup
		for j, n := range f.watchers() {
			queries.Go(func() {
				_, errs[j] = awaitPassing(n, service, 1, 0)
				seen[j] = time.Now()
			})
		}
		time.Sleep(afterglow / 2) // for the queries to start blocking
		start := time.Now()
		if err := origin.Client.Agent().ServiceRegister(instance(service, service)); err != nil {
			return err
		}
		queries.Wait()
		if err := errors.Join(errs...); err != nil {
			return err
		}
		for _, at := range seen {
			samples = append(samples, at.Sub(start).Seconds()*1000)
		}
	}
	f.add("a new service is seen at ten agents, p50, ms", median(samples))
	return nil
}

// crashAndRestart kills agents, waits until their instances no longer pass, and starts them again.
func (f *fleetRun) crashAndRestart() error {
	victims, observer, start := f.nodes[len(f.nodes)-sampled:], f.watchers()[0], time.Now()
	for _, n := range victims {
		n.Kill()
	}
	if _, err := awaitPassing(observer, "web", len(f.nodes)-sampled, 0); err != nil {
		return err
	}
	f.add("ten crashes are detected, s", time.Since(start).Seconds())
	time.Sleep(afterglow)

	start = time.Now()
	for _, n := range victims {
		if err := n.Start(); err != nil {
			return err
		}
	}
	if _, err := awaitPassing(observer, "web", len(f.nodes), 0); err != nil {
		return err
	}
	for _, n := range victims {
		err := n.Await(context.Background(), agents.Timeout, "the catalog", func(ctx context.Context) error {
			entries, _, err := n.Client.Health().Service("web", "", true, new(api.QueryOptions).WithContext(ctx))
			if err == nil && len(entries) != len(f.nodes) {
				err = fmt.Errorf("%d of %d instances pass", len(entries), len(f.nodes))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	f.add("ten restarted agents are back, s", time.Since(start).Seconds())
	return nil
}
