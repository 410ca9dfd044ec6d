package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// setAffinity restricts all threads of the agent to the given number of CPUs,
// starting at CPU 0. Threads that it starts later inherit the restriction.
func setAffinity(a *agents.Agent, processors int) error {
	var set unix.CPUSet
	for i := range processors {
		set.Set(i)
	}
	tasks, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", a.PID()))
	if err != nil {
		return fmt.Errorf("threads of %s: %w", a.Name, err)
	}
	for _, t := range tasks {
		tid, err := strconv.Atoi(t.Name())
		if err != nil {
			return fmt.Errorf("threads of %s: %w", a.Name, err)
		}
		if err := unix.SchedSetaffinity(tid, &set); err != nil && !errors.Is(err, unix.ESRCH) {
			return fmt.Errorf("set CPU affinity of %s: %w", a.Name, err)
		}
	}
	return nil
}

// counts holds the counters of one agent, or their sums over all agents.
type counts struct {
	frames    float64 // keyspace frames sent
	beacons   float64 // beacons received
	overflows float64 // membership packets dropped because the queue was full
	failed    int     // times that a member was declared failed
	relayed   int     // times that an agent changed its relays or gateways
}

func (c counts) minus(o counts) counts {
	return counts{c.frames - o.frames, c.beacons - o.beacons, c.overflows - o.overflows, c.failed - o.failed, c.relayed - o.relayed}
}

// add adds the counters from the metrics and the log of a. The first release has no
// frame counter, and reports a full queue only in its log.
func (c *counts) add(ctx context.Context, a *agents.Agent) error {
	metrics, err := measure.Metrics(ctx, a)
	if err != nil {
		return err
	}
	for series, v := range metrics {
		switch {
		case strings.HasPrefix(series, "meshkv_keyspace_sent_frames_total"):
			c.frames += v
		case strings.HasPrefix(series, "meshkv_beacons_received_total"):
			c.beacons += v
		}
	}
	overflows, counted := metrics[`meshkv_drops_total{reason="membership_queue_full"}`]
	c.overflows += overflows
	log, err := os.ReadFile(a.Log)
	if err != nil {
		return fmt.Errorf("log of %s: %w", a.Name, err)
	}
	for line := range strings.Lines(string(log)) {
		switch {
		case strings.Contains(line, "msg=member ") && strings.Contains(line, "status=failed"):
			c.failed++
		case strings.Contains(line, "updated the relays"):
			c.relayed++
		case !counted && strings.Contains(line, "handler queue full"):
			c.overflows++
		}
	}
	return nil
}

// failedAt returns the first time after since at which the agent logged the named
// member as failed, or the zero time if it has not.
func failedAt(a *agents.Agent, name string, since time.Time) (time.Time, error) {
	log, err := os.ReadFile(a.Log)
	if err != nil {
		return time.Time{}, fmt.Errorf("log of %s: %w", a.Name, err)
	}
	for line := range strings.Lines(string(log)) {
		if !strings.Contains(line, " peer="+name+" status=failed ") {
			continue
		}
		stamp, _, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
		at, err := time.Parse(time.RFC3339, stamp)
		if err != nil {
			return time.Time{}, fmt.Errorf("log of %s: %w", a.Name, err)
		}
		if at.After(since) {
			return at, nil
		}
	}
	return time.Time{}, nil
}
