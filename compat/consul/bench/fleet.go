//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/meshkv/meshkv/compat/consul/internal/testbed"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// settleTime is how long a cluster may go on working after a change has become visible.
// That work counts as the cost of the change.
const settleTime = 3 * time.Second

// A fleetRun is one round of the fleet benchmark.
type fleetRun struct {
	nodes []*testbed.Node
	// watchers and victims are ten agents each, or fewer in a small cluster. Watchers run the
	// queries, and victims crash. Neither are servers.
	watchers, victims []*testbed.Node
	idleCores         float64 // CPU time per second of the idle cluster
	figures           []figure
}

// compareFleets runs the fleet benchmark, also on the binary of the flag -base.
func compareFleets() error {
	all := products(func(p testbed.Product) ([]figure, error) { return fleet(p, "") })
	if *secured {
		all = all[:1] // the test bed runs Consul only without TLS
	}
	if *base != "" {
		all = append(all, contender{"base", func() ([]figure, error) { return fleet(testbed.Meshkv, *base) }})
	}
	return compare(all)
}

// fleet starts a large cluster, takes it through its daily events, and stops it. binary is empty
// unless the product is another version of meshkv.
func fleet(p testbed.Product, binary string) ([]figure, error) {
	start := time.Now()
	c, err := testbed.Start(p, testbed.Shape{Servers: 3, Agents: *fleetSize - 3, Secured: *secured, Binary: binary})
	if err != nil {
		return nil, err
	}
	defer c.Stop()
	sampled := min(10, (len(c.Nodes)-writer)/2)
	f := &fleetRun{nodes: c.Nodes, watchers: c.Nodes[writer:][:sampled], victims: c.Nodes[len(c.Nodes)-sampled:]}
	f.add("start until all agents list all, s", time.Since(start).Seconds())
	used, err := f.cpuTime()
	if err != nil {
		return nil, err
	}
	f.add("CPU time of the start, s", used.Seconds())
	for _, step := range []func() error{f.settle, f.registerAll, f.newServices, f.crashAndRestart} {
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

// settle waits until the cluster is idle, and measures it. The CPU time above the idle level in
// between counts as part of the start, because a product may postpone work until it looks ready.
func (f *fleetRun) settle() error {
	period := 15 * *window
	late, err := f.cpuDuring(func() error { time.Sleep(period); return nil })
	if err != nil {
		return err
	}
	total, err := f.cpuTime()
	if err != nil {
		return err
	}
	if err := f.idle(); err != nil {
		return err
	}
	f.add("CPU time of the start and of the work that it left, s", total.Seconds()-min(late.Seconds(), f.idleCores*period.Seconds()))
	return nil
}

var anonymousMemory = regexp.MustCompile(`RssAnon:\s+(\d+) kB`)

func (f *fleetRun) idle() error {
	period := 10 * *window
	used, err := f.cpuDuring(func() error { time.Sleep(period); return nil })
	if err != nil {
		return err
	}
	f.idleCores = used.Seconds() / period.Seconds()
	f.add("idle CPU per agent, %", 100*f.idleCores/float64(len(f.nodes)))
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

// registerAll registers one instance at each agent in turn. The instances have no check of
// their own, because Consul would restore it as critical when its agent restarts.
func (f *fleetRun) registerAll() error {
	start := time.Now()
	used, err := f.cpuDuring(func() error {
		for _, n := range f.nodes {
			if err := n.Client.Agent().ServiceRegister(&api.AgentServiceRegistration{Name: "web", Port: 8080}); err != nil {
				return err
			}
		}
		for _, n := range f.watchers {
			if _, err := awaitPassing(n, "web", len(f.nodes), 0); err != nil {
				return err
			}
		}
		time.Sleep(settleTime)
		return nil
	})
	f.add("CPU time for every agent to register one service, s", used.Seconds())
	f.add("the same without the idle CPU time, s", used.Seconds()-f.idleCores*time.Since(start).Seconds())
	return err
}

// newServices measures the time from a registration until a blocking query at another agent
// returns it. Each service is registered at a different agent.
func (f *fleetRun) newServices() error {
	var samples []float64
	for i, origin := range f.victims {
		service, seen, errs := serviceName(i), make([]time.Time, len(f.watchers)), make([]error, len(f.watchers))
		var queries sync.WaitGroup
		for j, n := range f.watchers {
			queries.Go(func() {
				_, errs[j] = awaitPassing(n, service, 1, 0)
				seen[j] = time.Now()
			})
		}
		time.Sleep(time.Second) // for the queries to start blocking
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
	f.add(fmt.Sprintf("a new service is seen at %d agents, p50, ms", len(f.watchers)), median(samples))
	return nil
}

// crashAndRestart kills agents, waits until their instances no longer pass, and starts them again.
func (f *fleetRun) crashAndRestart() error {
	early, err := f.failureVerdicts(f.victims)
	if err != nil {
		return err
	}
	victims, observer, start := f.victims, f.watchers[0], time.Now()
	for _, n := range victims {
		n.Kill()
	}
	if _, err := awaitPassing(observer, "web", len(f.nodes)-len(victims), 0); err != nil {
		return err
	}
	f.add(fmt.Sprintf("%d crashes are detected, s", len(victims)), time.Since(start).Seconds())
	time.Sleep(settleTime)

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
	f.add(fmt.Sprintf("%d restarted agents are back, s", len(victims)), time.Since(start).Seconds())
	return f.addFalseFailures(early)
}

// addFalseFailures reports how often an agent took a running one for failed. early is that count for the
// victims before their crash.
func (f *fleetRun) addFalseFailures(early int) error {
	const name = "false failures"
	if f.nodes[0].Agent == nil {
		f.add(name, math.NaN()) // Consul does not log them at the level of the benchmark
		return nil
	}
	justified, err := f.failureVerdicts(f.victims)
	if err != nil {
		return err
	}
	if justified == early {
		return errors.New("count false failures: the logs do not show the crashes; update failedMember")
	}
	others, err := f.failureVerdicts(f.nodes[:len(f.nodes)-len(f.victims)])
	f.add(name, float64(early+others))
	return err
}

var failedMember = regexp.MustCompile(`peer=(\S+) status=failed`)

// failureVerdicts returns how often any agent of meshkv has logged one of the subjects as failed.
func (f *fleetRun) failureVerdicts(subjects []*testbed.Node) (count int, _ error) {
	for _, n := range f.nodes {
		log, err := os.ReadFile(n.Log)
		if err != nil {
			return 0, err
		}
		for _, match := range failedMember.FindAllSubmatch(log, -1) {
			if slices.ContainsFunc(subjects, func(s *testbed.Node) bool { return s.Name == string(match[1]) }) {
				count++
			}
		}
	}
	return count, nil
}
