package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/bench/internal/results"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// A cluster is the set of agents under test.
type cluster struct {
	options
	agents  []*agents.Agent // excludes those that were killed
	started time.Time       // when the first agent was started
	starts  []time.Time     // when each agent was started
}

func (c *cluster) start(ctx context.Context) error {
	c.started = time.Now()
	for i, a := range c.agents {
		if err := wait.Sleep(ctx, time.Until(c.started.Add(time.Duration(i)*c.apart))); err != nil {
			return err
		}
		c.starts = append(c.starts, time.Now())
		if err := a.Start(); err != nil {
			return err
		}
		if c.processors < runtime.NumCPU() {
			if err := setAffinity(a, c.processors); err != nil {
				return err
			}
		}
	}
	return nil
}

// settle waits until all agents are ready and their CPU use has dropped below -calm.
func (c *cluster) settle(ctx context.Context) error {
	probing, cancel := context.WithTimeout(ctx, c.limit)
	defer cancel()
	// A starved agent takes a second to answer, so the agents are polled concurrently. The polls
	// compete with them for the CPUs, so their total rate is limited.
	interval := max(100*time.Millisecond, time.Duration(len(c.agents))*10*time.Millisecond)
	ready := make([]float64, len(c.agents)) // seconds from its own start
	var polls sync.WaitGroup
	for i, a := range c.agents {
		polls.Go(func() {
			for a.Ready(probing) != nil {
				if wait.Sleep(probing, interval) != nil {
					return
				}
			}
			ready[i] = time.Since(c.starts[i]).Seconds()
		})
	}
	polls.Wait()
	if each := slices.DeleteFunc(ready, func(s float64) bool { return s == 0 }); len(each) == len(c.agents) {
		fmt.Printf("ready     all %d after %.1f s; an agent after its own start: median %.2f s, last %.2f s\n",
			len(each), time.Since(c.started).Seconds(), measure.Median(each), slices.Max(each))
	} else {
		fmt.Printf("ready     %d of %d after %.1f s\n", len(each), len(c.agents), time.Since(c.started).Seconds())
	}
	return c.awaitIdle(ctx, c.started, "the first start")
}

// awaitIdle waits until the agents' CPU use stays below -calm for three seconds, and
// prints the time elapsed since the event that what describes.
func (c *cluster) awaitIdle(ctx context.Context, since time.Time, what string) error {
	const enough = 3
	for deadline, quiet := time.Now().Add(c.limit), 0; quiet < enough; {
		percent, err := c.cpuPercent(ctx, time.Second)
		if err != nil {
			return err
		}
		if quiet++; percent >= c.idleCPU {
			quiet = 0
		}
		if time.Now().After(deadline) {
			fmt.Printf("not idle  %.1f s after %s: %.2f %% of a core each\n", time.Since(since).Seconds(), what, percent)
			return c.report(ctx, "so far")
		}
	}
	fmt.Printf("settled   %.1f s after %s\n", time.Since(since).Seconds()-enough, what)
	return c.report(ctx, "so far")
}

// cpuPercent waits for d and returns the average CPU use per agent during that time, in
// percent of a core.
func (c *cluster) cpuPercent(ctx context.Context, d time.Duration) (float64, error) {
	before, err := measure.CPU(c.agents...)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := wait.Sleep(ctx, d); err != nil {
		return 0, err
	}
	after, err := measure.CPU(c.agents...)
	if err != nil {
		return 0, err
	}
	return 100 * float64(after-before) / float64(time.Since(begin)) / float64(len(c.agents)), nil
}

func (c *cluster) counts(ctx context.Context) (sum counts, err error) {
	for _, a := range c.agents {
		if err := sum.add(ctx, a); err != nil {
			return sum, err
		}
	}
	return sum, nil
}

// report prints the failure detections, dropped packets and CPU time since the agents
// started.
func (c *cluster) report(ctx context.Context, when string) error {
	sum, err := c.counts(ctx)
	if err != nil {
		return err
	}
	used, err := measure.CPU(c.agents...)
	if err != nil {
		return err
	}
	fmt.Printf("          %s: %d times a member was declared failed, %d choices of relays, %.0f packets dropped by a full queue, %.2f s of CPU time each\n",
		when, sum.failed, sum.relayed, sum.overflows, used.Seconds()/float64(len(c.agents)))
	return nil
}

// idle measures the CPU, memory and traffic of agents without clients.
func (c *cluster) idle(ctx context.Context) error {
	if c.windows == 0 {
		return nil
	}
	if err := wait.Sleep(ctx, c.rest); err != nil {
		return err
	}
	before, err := c.counts(ctx)
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := wait.Sleep(ctx, time.Second); err != nil { // exclude the cost of scraping the metrics
		return err
	}
	from := time.Since(c.started)
	var percent []float64
	for range c.windows {
		p, err := c.cpuPercent(ctx, c.window)
		if err != nil {
			return err
		}
		percent = append(percent, p)
	}
	after, err := c.counts(ctx)
	if err != nil {
		return err
	}
	var memory []float64
	for _, a := range c.agents {
		m, err := measure.ResidentMiB(a)
		if err != nil {
			return err
		}
		memory = append(memory, m)
	}
	fmt.Printf("idle      %.3f %% of a core each (%.3f-%.3f; %d windows of %s, from %.0f s after the first start); %.1f MiB resident (%.1f-%.1f)\n",
		measure.Median(percent), slices.Min(percent), slices.Max(percent), c.windows, c.window, from.Seconds(), measure.Median(memory), slices.Min(memory), slices.Max(memory))
	sum, per := after.minus(before), time.Since(begin).Seconds()*float64(len(c.agents))
	fmt.Printf("          %.2f keyspace frames sent and %.2f beacons received per agent and second; %d times a member was declared failed\n",
		sum.frames/per, sum.beacons/per, sum.failed)
	name := fmt.Sprintf("Idle/agents=%d", len(c.agents))
	return c.results.Append(
		results.Result{Name: name, Value: measure.Median(percent), Unit: "%core"},
		results.Result{Name: name, Value: measure.Median(memory) * (1 << 20), Unit: "resident-B"},
	)
}

// squeezeCPUs restricts the agents to half of the CPUs for the -squeeze duration, and
// prints how many live members were declared failed.
func (c *cluster) squeezeCPUs(ctx context.Context) error {
	restrict := func(processors int) error {
		for _, a := range c.agents {
			if err := setAffinity(a, processors); err != nil {
				return err
			}
		}
		return nil
	}
	half := c.processors / 2
	if half == 0 {
		return errors.New("-squeeze requires at least two CPUs")
	}
	before, err := c.counts(ctx)
	if err != nil {
		return err
	}
	if err := restrict(half); err != nil {
		return err
	}
	percent, err := c.cpuPercent(ctx, c.squeeze)
	if err != nil {
		return err
	}
	during, err := c.counts(ctx)
	if err != nil {
		return err
	}
	if err := restrict(c.processors); err != nil {
		return err
	}
	back := time.Now()
	d := during.minus(before)
	fmt.Printf("squeezed  %d of %d processors for %s: %.2f %% of a core each; %d times a live member was declared failed, %.0f packets dropped by a full queue\n",
		half, c.processors, c.squeeze, percent, d.failed, d.overflows)
	return c.awaitIdle(ctx, back, "the CPUs were restored")
}

// measureDetection kills agents one at a time, and prints how long the others take to
// declare each of them failed.
func (c *cluster) measureDetection(ctx context.Context) error {
	var medians, last []float64
	for range c.kill {
		victim := c.agents[len(c.agents)-1]
		c.agents = c.agents[:len(c.agents)-1]
		killed := time.Now()
		victim.Kill()
		var took []float64
		for deadline := killed.Add(c.limit); len(took) < len(c.agents); {
			if time.Now().After(deadline) {
				return fmt.Errorf("only %d of %d agents detected within %s that %s was killed", len(took), len(c.agents), c.limit, victim.Name)
			}
			if err := wait.Sleep(ctx, time.Second); err != nil {
				return err
			}
			took = took[:0]
			for _, a := range c.agents {
				at, err := failedAt(a, victim.Name, killed)
				if err != nil {
					return err
				}
				if !at.IsZero() {
					took = append(took, at.Sub(killed).Seconds())
				}
			}
		}
		medians, last = append(medians, measure.Median(took)), append(last, slices.Max(took))
	}
	if c.kill > 0 {
		fmt.Printf("killed    %d, one after another: the median agent declares it failed after %.2f s (%.2f-%.2f), the last after %.2f s (%.2f-%.2f)\n",
			c.kill, measure.Median(medians), slices.Min(medians), slices.Max(medians), measure.Median(last), slices.Min(last), slices.Max(last))
	}
	return nil
}
