//go:build linux

package plans

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	// doctorTimeout is the --timeout of doctor, and bounds a doctorRound.
	doctorTimeout = 10 * time.Second
	// detectionTime is how long a fault must have lasted before doctor has much to say about it.
	detectionTime = 7 * time.Second
)

// isolatingFaults are the kinds of fault that leave their victims unable to work with the others.
// A cluster can work around the other kinds.
var isolatingFaults = []string{killOne, killMinority, killServers, "split", "cut", "one-mute", "one-deaf", "one-way-halves", "no-tcp", "no-tcp-one", "black-hole"}

// A doctorRound runs doctor on the machine of every running node at once, in the background.
type doctorRound struct {
	runs    []*doctorRun
	faults  []*fault // in effect at the start
	until   time.Time
	healthy []*managedNode
	intact  bool
	servers []string
	done    sync.WaitGroup
}

// A doctorRun is one node's part of a doctorRound.
type doctorRun struct {
	node    *managedNode
	process *processState // at the start

	// The goroutine of the run sets these fields.
	result  result
	ended   time.Time
	running []string // the nodes whose process had not changed when doctor ended
}

// askDoctors starts a round after the given delay. The faults last at least until the given time,
// and have not touched the healthy nodes.
func (r *faultRun) askDoctors(delay time.Duration, faults []*fault, until time.Time, healthy []*managedNode) {
	round := &doctorRound{faults: faults, until: until, healthy: healthy, intact: len(r.destroyed) == 0, servers: namesOfNodes(r.servers())}
	for _, n := range r.filter((*managedNode).running) {
		round.runs = append(round.runs, &doctorRun{node: n, process: n.process.Load()})
	}
	for _, run := range round.runs {
		c := newCommand(run.node.sys, "doctor", "-o", "json", "--timeout", doctorTimeout.String(), "--addr", run.node.addr)
		round.done.Go(func() {
			time.Sleep(delay)
			run.result = c.run(context.Background())
			run.ended = time.Now()
			for _, other := range round.runs {
				if other.process != nil && other.node.process.Load() == other.process && !other.process.stopping {
					run.running = append(run.running, other.node.name)
				}
			}
		})
	}
	r.rounds = append(r.rounds, round)
}

// awaitDoctors waits until all rounds have ended.
func (r *faultRun) awaitDoctors() {
	for _, round := range r.rounds {
		round.done.Wait()
	}
}

// checkDoctors waits for the rounds, and compares each report with the facts.
func (r *faultRun) checkDoctors() {
	r.awaitDoctors()
	for _, round := range r.rounds {
		reports := 0
		for _, run := range round.runs {
			if run.result.stdout == "" { // its own node did not answer in time, so doctor has claimed nothing
				continue
			}
			var report operator.DoctorReport
			r.parseOutput(run.result, &report)
			reports++
			if v := operator.CheckDoctor(report, operator.Situation{
				Running: run.running, Servers: round.servers, Healthy: namesOfNodes(round.healthy),
				Intact: round.intact && len(r.destroyed) == 0, Reaps: r.plan.Churn || r.plan.Soak, Degraded: r.degradation(round, run),
			}); v != nil {
				r.failf(v.Rule, "doctor at %s, %s: %s", run.node.name, run.ended.UTC().Format(time.TimeOnly), v.Detail)
			}
		}
		r.notef("checked the reports of doctor at %d of %d nodes", reports, len(round.runs))
	}
	r.rounds = nil
}

// degradation returns why doctor must not have said that all is well, or "".
func (r *faultRun) degradation(round *doctorRound, run *doctorRun) string {
	for _, f := range round.faults {
		// A disk that hangs shows only once a write has waited for several seconds.
		isolates := slices.Contains(isolatingFaults, f.step.Kind) && len(r.nodes) > 1 // no partition affects a single node
		degrades := isolates || f.step.Kind == hungDisk && f.step.Has(operator.Forever) ||
			f.step.Has(operator.Long) && slices.Contains([]string{hungDisk, lowDisk, fullDisk, memoryLimit, wrongClock}, f.step.Kind)
		if !degrades || !run.ended.Before(round.until) {
			continue
		}
		// With churn, the others soon reap a victim. While churn continues, new agents can also
		// connect the two sides.
		shortTimeouts := r.plan.Churn || r.plan.Soak
		if !shortTimeouts || f.step.Has(operator.Forever) && slices.Contains(f.victims, run.node) {
			return fmt.Sprintf("fault %s is in effect at %v", f.step.Kind, f.victims)
		}
	}
	return ""
}

func namesOfNodes(nodes []*managedNode) (names []string) {
	for _, n := range nodes {
		names = append(names, n.name)
	}
	return names
}
