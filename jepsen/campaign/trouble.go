//go:build linux

package campaign

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// trouble is the faults of a run, one after the other.
type trouble struct {
	kinds    []nemesis.Kind
	exact    []Exact // instead of faults by chance, all of these kinds
	required string  // kind that opens each round, so that even a short run has it; may be empty
	time     time.Duration
	progress io.Writer
	made     []history.Fault
	skipped  []string
}

// run makes faults until the time is up.
func (t *trouble) run(ctx context.Context, s *workload.Site, strong bool) error {
	scene := &nemesis.Scene{Cluster: s.Cluster}
	if strong {
		scene.Keyspace = s.Keyspace
	} else {
		scene.Eventual = s.Keyspace
	}
	kinds, until := t.possible(s), s.History.Now()+t.time
	next := byChance(kinds, t.required, s.Rand(-1))
	if len(t.exact) > 0 {
		next = listed(kinds, t.exact)
	}
	for {
		e, more := next(s.History.Now())
		if !more || e.At >= until {
			pause(ctx, until-s.History.Now())
			return ctx.Err()
		}
		pause(ctx, e.At-s.History.Now())
		if ctx.Err() != nil {
			return ctx.Err()
		}
		scene.Rand = s.Rand(-1 - e.Number)
		if err := t.one(ctx, s, scene, e); err != nil {
			return err
		}
	}
}

// byChance gives one fault after the other. Rounds hold each kind once, in random order, except that the kind named first leads.
func byChance(kinds []nemesis.Kind, first string, rng *rand.Rand) func(now time.Duration) (Exact, bool) {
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
		calm, lasts := time.Duration(500+rng.IntN(1000))*time.Millisecond, time.Duration(1500+rng.IntN(3000))*time.Millisecond
		return Exact{Kind: kind.Name, At: now + calm, Lasts: lasts, Number: number}, true
	}
}

// listed gives the exact faults that can be made.
func listed(kinds []nemesis.Kind, faults []Exact) func(time.Duration) (Exact, bool) {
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

// possible are the kinds that can be made here.
func (t *trouble) possible(s *workload.Site) (kinds []nemesis.Kind) {
	for _, k := range t.kinds {
		if k.Without != nil {
			if why := k.Without(s.Cluster); why != nil {
				t.skipped = append(t.skipped, fmt.Sprintf("%s: %v", k.Name, why))
				continue
			}
		}
		kinds = append(kinds, k)
	}
	return kinds
}

// one makes a fault, keeps it for a while, looks for its proof, and undoes it.
func (t *trouble) one(ctx context.Context, s *workload.Site, scene *nemesis.Scene, e Exact) error {
	f := history.Fault{Kind: e.Kind, Begin: s.History.Now(), Lasts: e.Lasts, Number: e.Number}
	k := t.kinds[slices.IndexFunc(t.kinds, func(k nemesis.Kind) bool { return k.Name == e.Kind })]
	fault, err := k.Begin(ctx, scene)
	if err != nil {
		return fmt.Errorf("fault %s: %w", k.Name, err)
	}
	pause(ctx, e.Lasts)
	f.What = fault.What
	if f.Proof, err = awaitProof(ctx, fault); err != nil {
		f.Error = err.Error()
	}
	if err := fault.End(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("end of fault %s, %s: %w", k.Name, f.What, err)
	}
	f.End = s.History.Now()
	if fault.Kept != nil {
		if err := fault.Kept(context.WithoutCancel(ctx)); err != nil {
			f.Broken = err.Error()
		}
	}
	t.made = append(t.made, f)
	broken := ""
	if f.Broken != "" {
		broken = "; but " + f.Broken
	}
	fmt.Fprintf(t.progress, "%v to %v: %s: %s%s%s\n", f.Begin.Round(time.Millisecond), f.End.Round(time.Millisecond), f.What, f.Proof, f.Error, broken)
	return nil
}

// proofTimeout bounds how long a fault is prolonged while there is no evidence of its effect.
const proofTimeout = 10 * time.Second

// awaitProof keeps a fault in place until there is evidence that it is real. Much of the evidence depends on traffic, such as a
// corrupted frame or a failed fsync, and a slow machine may produce none within the planned duration.
func awaitProof(ctx context.Context, fault nemesis.Fault) (proof string, err error) {
	for deadline := time.Now().Add(proofTimeout); ; pause(ctx, 100*time.Millisecond) {
		proof, err = fault.Proof(ctx)
		if err == nil || ctx.Err() != nil || !time.Now().Before(deadline) {
			return proof, err
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
