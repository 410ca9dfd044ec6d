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

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// A Trial is the result of testing a mutant, which is meshkv with a deliberately
// injected bug, and of the control run without the bug.
type Trial struct {
	Mutant  mutants.Mutant
	Runs    int           // number of runs of the mutant, each with a different seed
	Work    time.Duration // total workload time of those runs, without setup
	Seed    uint64        // seed of the last run
	Found   []string      // kinds of anomalies in the last run; empty if the mutant was missed
	Control check.Answer  // result of the unmodified binary with the same seed
	Why     string        // why the mutant was missed or the control run did not pass
	Dirs    []string      // artifact directory of each run
}

// Caught reports whether the checker rejected the mutant and passed the control run.
func (t *Trial) Caught() bool { return len(t.Found) > 0 && t.Control == check.Pass }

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
	unmodified := o.Binary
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
			t.Why = err.Error() // the mutant may be too broken to complete a run
		default:
			t.Found, t.Why = anomalyKinds(r.Verdict), "the verdict is "+string(r.Verdict.Answer())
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
	if !slices.ContainsFunc(faults, needsClocks) {
		o.Binary = unmodified
	}
	o.Dir = filepath.Join(dir, fmt.Sprint("sound", t.Runs))
	r, err := mr.control(ctx, o, progress)
	if r != nil {
		o.Dir = r.Options.Dir // another mutant's directory, if the control run is shared
	}
	t.Dirs = append(t.Dirs, o.Dir)
	if err != nil {
		t.Why = "control run: " + err.Error()
		return t, ctx.Err()
	}
	if t.Control = r.Verdict.Answer(); t.Control != check.Pass {
		t.Why = fmt.Sprintf("control run: %s: %v %v", t.Control, anomalyKinds(r.Verdict), r.Verdict.Undecided)
	}
	return t, nil
}

// anomalyKinds returns the distinct kinds of anomalies in v, sorted.
func anomalyKinds(v check.Verdict) (names []string) {
	for _, a := range v.Anomalies {
		names = append(names, a.Kind)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
