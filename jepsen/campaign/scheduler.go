//go:build linux

package campaign

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// A scheduler injects the faults of a run, one at a time.
type scheduler struct {
	kinds    []nemesis.Kind
	exact    []Exact // fixed schedule; if empty, faults are drawn randomly from kinds
	required string  // kind that opens each round, so that even a short run has it; may be empty
	time     time.Duration
	progress io.Writer
	injected []history.Fault
	skipped  []string
}

// run injects faults until the run's time is up.
func (t *scheduler) run(ctx context.Context, c *lab.Cluster, s *workload.Site, strong bool) error {
	scene := &nemesis.Scene{Cluster: c}
	if strong {
		scene.Keyspace = s.Keyspace
	} else {
		scene.Eventual = s.Keyspace
	}
	kinds, until := t.supportedKinds(c), s.History.Now()+t.time
	next := randomSchedule(kinds, t.required, s.Rand(-1))
	if len(t.exact) > 0 {
		next = fixedSchedule(kinds, t.exact)
	}
	for {
		e, more := next(s.History.Now())
		if !more || e.At >= until {
			wait.Sleep(ctx, until-s.History.Now())
			return ctx.Err()
		}
		wait.Sleep(ctx, e.At-s.History.Now())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		scene.Rand = s.Rand(-1 - e.Number)
		if err := t.inject(ctx, s, scene, e); err != nil {
			return err
		}
	}
}

// randomSchedule returns a generator of faults. Each round contains every kind once, in
// random order, except that the kind named first starts the round.
func randomSchedule(kinds []nemesis.Kind, first string, rng *rand.Rand) func(now time.Duration) (Exact, bool) {
	var round []nemesis.Kind
	number := 0
	return func(now time.Duration) (Exact, bool) {
		if len(kinds) == 0 {
			return Exact{}, false
		}
		if len(round) == 0 {
			for _, i := range rng.Perm(len(kinds)) {
				if kinds[i].Name == first {
					round = slices.Insert(round, 0, kinds[i])
				} else {
					round = append(round, kinds[i])
				}
			}
		}
		kind := round[0]
		round = round[1:]
		number++
		gap, duration := time.Duration(500+rng.IntN(1000))*time.Millisecond, time.Duration(1500+rng.IntN(3000))*time.Millisecond
		return Exact{Kind: kind.Name, At: now + gap, Duration: duration, Number: number}, true
	}
}

// fixedSchedule returns a generator of the given faults, omitting those whose kind is
// not in kinds.
func fixedSchedule(kinds []nemesis.Kind, faults []Exact) func(time.Duration) (Exact, bool) {
	left := slices.DeleteFunc(slices.Clone(faults), func(e Exact) bool {
		return !slices.ContainsFunc(kinds, func(k nemesis.Kind) bool { return k.Name == e.Kind })
	})
	return func(time.Duration) (e Exact, more bool) {
		if len(left) == 0 {
			return e, false
		}
		e, left = left[0], left[1:]
		return e, true
	}
}

// supportedKinds returns the kinds that can be injected into the cluster, and records
// the others as skipped.
func (t *scheduler) supportedKinds(c *lab.Cluster) (kinds []nemesis.Kind) {
	for _, k := range t.kinds {
		if k.Requires != nil {
			if why := k.Requires(c); why != nil {
				t.skipped = append(t.skipped, fmt.Sprintf("%s: %v", k.Name, why))
				continue
			}
		}
		kinds = append(kinds, k)
	}
	return kinds
}

// inject injects one fault for its scheduled duration, and records it.
func (t *scheduler) inject(ctx context.Context, s *workload.Site, scene *nemesis.Scene, e Exact) error {
	k := t.kinds[slices.IndexFunc(t.kinds, func(k nemesis.Kind) bool { return k.Name == e.Kind })]
	f, err := Inject(ctx, s.History, scene, k, t.progress, func(nemesis.Fault) { wait.Sleep(ctx, e.Duration) })
	if err != nil {
		return err
	}
	f.Duration, f.Number = e.Duration, e.Number
	t.injected = append(t.injected, f)
	return nil
}

// Inject injects a fault of kind k and calls during while it is in effect. It then collects
// the fault's proof, heals it, prints a line to progress, and returns the record for
// check.Run, with times on the clock of h.
func Inject(ctx context.Context, h *history.Recorder, scene *nemesis.Scene, k nemesis.Kind, progress io.Writer, during func(nemesis.Fault)) (history.Fault, error) {
	f := history.Fault{Kind: k.Name, Begin: h.Now()}
	fault, err := k.Inject(ctx, scene)
	if err != nil {
		return f, fmt.Errorf("fault %s: %w", k.Name, err)
	}
	during(fault)
	f.What = fault.What
	if f.Proof, err = awaitProof(ctx, fault); err != nil {
		f.Error = err.Error()
	}
	if err := fault.Heal(context.WithoutCancel(ctx)); err != nil {
		return f, fmt.Errorf("heal fault %s (%s): %w", k.Name, f.What, err)
	}
	f.End = h.Now()
	violation := ""
	if fault.Verify != nil {
		if err := fault.Verify(context.WithoutCancel(ctx)); err != nil {
			f.Violation = err.Error()
			violation = "; but " + f.Violation
		}
	}
	fmt.Fprintf(progress, "%v to %v: %s: %s%s%s\n", f.Begin.Round(time.Millisecond), f.End.Round(time.Millisecond), f.What, f.Proof, f.Error, violation)
	return f, nil
}

// proofTimeout bounds how long a fault is prolonged while there is no evidence of its effect.
const proofTimeout = 10 * time.Second

// awaitProof keeps a fault in place until there is evidence that it is real. Much of the evidence depends on traffic, such as a
// corrupted frame or a failed fsync, and a slow machine may produce none within the planned duration.
func awaitProof(ctx context.Context, fault nemesis.Fault) (proof string, err error) {
	for deadline := time.Now().Add(proofTimeout); ; wait.Sleep(ctx, 100*time.Millisecond) {
		proof, err = fault.Proof(ctx)
		if err == nil || ctx.Err() != nil || !time.Now().Before(deadline) {
			return proof, err
		}
	}
}
