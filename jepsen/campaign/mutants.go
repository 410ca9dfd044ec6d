//go:build linux

package campaign

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// A Trial is a mutant of the product under its workload and faults, and the product as it is in the same run.
type Trial struct {
	Mutant mutants.Mutant
	Runs   int           // of the mutant, each with another seed
	Work   time.Duration // of all of them, without what is around it
	Seed   uint64        // of the last one
	Found  []string      // kinds of anomalies in it; none: it was not found
	Sound  check.Answer  // about the product as it is, with the same seed
	Why    string        // the mutant was not found, or the sound product did not pass
	Dirs   []string      // with everything that was kept of each run
}

// Caught reports whether the checker tells the mutant from the product.
func (t *Trial) Caught() bool { return len(t.Found) > 0 && t.Sound == check.Pass }

// TryMutant tests a single mutant; see MutantRunner.
func TryMutant(ctx context.Context, m mutants.Mutant, o Options, progress io.Writer) (*Trial, error) {
	return (&MutantRunner{Options: o}).Try(ctx, m, progress)
}

// A MutantRunner tests mutants. It is safe for concurrent use.
type MutantRunner struct {
	// Options are shared by all runs. Time is the length of the longest run, Dir receives the artifacts, and Binary is the unmodified
	// product. Clock faults build their own binary instead.
	Options Options

	building sync.Mutex // one build at a time, so that the compiler does not starve running clusters
	controls sync.Map   // Options.Command of a control run -> func() (*Result, error)
}

// control runs the unmodified product. Mutants with the same workload, faults, length and seed share one run.
func (mr *MutantRunner) control(ctx context.Context, o Options, progress io.Writer) (*Result, error) {
	run, _ := mr.controls.LoadOrStore(o.Command(), sync.OnceValues(func() (*Result, error) { return runWithFaults(ctx, o, progress) }))
	return run.(func() (*Result, error))()
}

// runWithFaults is Run, except that it fails with netlab.ErrUnsupported if this machine can inject none of the faults.
func runWithFaults(ctx context.Context, o Options, progress io.Writer) (*Result, error) {
	r, err := Run(ctx, o, progress)
	if err == nil && len(r.Skipped) > 0 && len(r.Faults) == 0 {
		err = fmt.Errorf("%w: %s", netlab.ErrUnsupported, strings.Join(r.Skipped, "; "))
	}
	return r, err
}

// Try searches for an anomaly in a mutant. Whether a random schedule exposes a bug is a matter of chance, so the search consists of a
// short run and up to two long ones with consecutive seeds, and stops at the first anomaly. The unmodified product then gets one run
// with the same options, which it must pass.
//
// The error is netlab.ErrUnsupported if this machine cannot inject the faults, or that of ctx. Any other problem is reported in the Trial.
func (mr *MutantRunner) Try(ctx context.Context, m mutants.Mutant, progress io.Writer) (*Trial, error) {
	o := mr.Options
	t := &Trial{Mutant: m}
	o.Workload, o.Faults = m.Workload, m.Faults
	longest, dir := o.Time, filepath.Join(o.Dir, m.Name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return t, err
	}
	sound := o.Binary
	o.Binary, o.Mutant = "", m.File
	_, faults, err := o.resolve()
	if err == nil {
		mr.building.Lock()
		err = o.Build(ctx, dir)
		mr.building.Unlock()
	}
	if err != nil {
		t.Why = err.Error()
		return t, ctx.Err()
	}
	defer os.Remove(o.built)
	for _, length := range []time.Duration{min(cmp.Or(m.FoundIn, longest/4), longest), longest, longest} {
		o.Time = max(length, time.Second)
		t.Runs, t.Work, t.Seed = t.Runs+1, t.Work+o.Time, o.Seed
		o.Dir = filepath.Join(dir, fmt.Sprint("broken", t.Runs))
		t.Dirs = append(t.Dirs, o.Dir)
		r, err := runWithFaults(ctx, o, progress)
		switch {
		case ctx.Err() != nil || errors.Is(err, netlab.ErrUnsupported):
			return t, errors.Join(ctx.Err(), err)
		case err != nil:
			t.Why = err.Error() // it may be so broken that there is no run
		default:
			t.Found, t.Why = kinds(r.Verdict), "the checker says "+string(r.Verdict.Answer())
		}
		if len(t.Found) > 0 {
			break
		}
		o.Seed++
	}
	if len(t.Found) == 0 {
		return t, nil
	}
	o.Mutant, o.built, t.Why = "", "", ""
	if !slices.ContainsFunc(faults, clocked) {
		o.Binary = sound
	}
	o.Dir = filepath.Join(dir, fmt.Sprint("sound", t.Runs))
	r, err := mr.control(ctx, o, progress)
	if r != nil {
		o.Dir = r.Options.Dir // another mutant's, if the run is shared
	}
	t.Dirs = append(t.Dirs, o.Dir)
	if err != nil {
		t.Why = "the product as it is: " + err.Error()
		return t, ctx.Err()
	}
	if t.Sound = r.Verdict.Answer(); t.Sound != check.Pass {
		t.Why = fmt.Sprintf("the product as it is: %s: %v %v", t.Sound, kinds(r.Verdict), r.Verdict.Undecided)
	}
	return t, nil
}

// kinds of anomalies, each once.
func kinds(v check.Verdict) (names []string) {
	for _, a := range v.Anomalies {
		names = append(names, a.Kind)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
