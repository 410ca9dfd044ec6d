//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/campaign"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/mutants"
)

// mutantsVerb tests mutants: the checker must detect each one, and pass the unmodified product under the same options.
func mutantsVerb(ctx context.Context, args []string, out, progress io.Writer) (int, error) {
	o := campaign.Options{Nodes: 5, Clients: 2, Pace: 10 * time.Millisecond}
	flags := flag.NewFlagSet("mutants", flag.ContinueOnError)
	flags.SetOutput(progress)
	from := flags.String("from", "jepsen/mutants", "directory that contains the mutant patches")
	flags.DurationVar(&o.Time, "time", 90*time.Second, "length of the two long runs that follow if a short one does not detect the mutant")
	jobs := flags.Int("jobs", 1, "number of mutants to test concurrently; with more than 1, only results are printed")
	sample := flags.Int("sample", 0, "test only this many mutants, chosen by the seed among those that are detected within 15s")
	flags.Uint64Var(&o.Seed, "seed", 0, "seed of the first run (0: random)")
	flags.StringVar(&o.Dir, "dir", "", "new directory for artifacts (default: a temporary one, removed if all mutants are caught)")
	flags.StringVar(&o.Binary, "binary", "", "unmodified meshkv binary for the control runs (default: built from source)")
	if err := flags.Parse(args); errors.Is(err, flag.ErrHelp) {
		return 0, nil
	} else if err != nil {
		return exitUsage, nil
	}
	all, err := mutants.All(*from)
	if err != nil {
		return 0, err
	}
	if all, err = selectMutants(all, flags.Args()); err != nil {
		return 0, err
	}
	if o.Seed == 0 {
		o.Seed = rand.Uint64()
	}
	if *sample > 0 {
		all = quickSample(all, *sample, o.Seed)
	}
	if *jobs < 1 || len(all) == 0 {
		return 0, fmt.Errorf("%w: %d jobs for %d mutants: both must be at least 1", campaign.ErrOptions, *jobs, len(all))
	}
	fmt.Fprintf(out, "mutants: %d to test, -seed %d\n", len(all), o.Seed)
	if err := lab.Probe(); err != nil {
		o.Plain = true
		fmt.Fprintf(progress, "SKIPPED: network faults are unavailable: %v\n", err)
	}
	temporary := o.Dir == ""
	if temporary {
		o.Dir, err = os.MkdirTemp("", "meshkv-mutants-")
	} else {
		err = os.MkdirAll(o.Dir, 0o755)
	}
	if err != nil {
		return 0, err
	}
	if o.Binary == "" {
		// The control must come from the same source as the mutants, so it is never prebuilt.
		if o.Binary, err = agents.Build(ctx, o.Dir, agents.BuildOptions{}); err != nil {
			return 0, err
		}
		defer os.Remove(o.Binary)
	}
	missed, skipped, err := tryAll(ctx, &campaign.MutantRunner{Options: o}, all, *jobs, out, progress)
	if err != nil {
		return 0, err
	}
	fmt.Fprintf(out, "%d mutants: %d caught, %d missed, %d skipped\n", len(all), len(all)-missed-skipped, missed, skipped)
	switch {
	case missed > 0:
		return exitFail, nil
	case skipped == len(all):
		return exitUnsupported, nil
	case temporary:
		return 0, os.RemoveAll(o.Dir)
	}
	return 0, nil
}

// tryAll tests up to jobs mutants at a time, and prints the result of each as soon as it is known.
func tryAll(ctx context.Context, runner *campaign.MutantRunner, all []mutants.Mutant, jobs int, out, progress io.Writer) (missed, skipped int, err error) {
	if jobs > 1 {
		progress = io.Discard // the lines of concurrent runs would be interleaved
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex // protects out, missed and skipped
		slots = make(chan struct{}, jobs)
	)
	for _, m := range all {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		wg.Go(func() {
			defer func() { <-slots }()
			fmt.Fprintf(progress, "\n%s: %s\n", m.Name, m.What)
			t, err := runner.Try(ctx, m, progress)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case errors.Is(err, netlab.ErrUnsupported):
				skipped++
				fmt.Fprintf(out, "SKIPPED %s: %v\n", m.Name, err)
			case err != nil:
				cancel(err)
			case t.Caught():
				fmt.Fprintf(out, "CAUGHT  %s: %s, in run %d of %s, after %v\n", m.Name, strings.Join(t.Found, ", "), t.Runs, campaign.Cell{Workload: m.Workload, Faults: m.Faults}, t.Work)
			default:
				missed++
				fmt.Fprintf(out, "MISSED  %s: %s\n  artifacts: %s\n  again: go run ./jepsen/cmd/jepsen mutants -time %v -seed %d %s\n",
					m.Name, t.Why, strings.Join(t.Dirs, " "), runner.Options.Time, runner.Options.Seed, m.Name)
			}
		})
	}
	wg.Wait()
	return missed, skipped, context.Cause(ctx)
}

// quickSample returns up to n mutants, chosen by the seed among those that a run of 15 seconds is known to detect. It leaves out
// the lock workload, for the reason given at campaign.Sample.
func quickSample(all []mutants.Mutant, n int, seed uint64) []mutants.Mutant {
	quick := slices.DeleteFunc(slices.Clone(all), func(m mutants.Mutant) bool {
		return m.FoundIn == 0 || m.FoundIn > 15*time.Second || m.Workload == "lock"
	})
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(quick), func(i, j int) { quick[i], quick[j] = quick[j], quick[i] })
	return quick[:min(n, len(quick))]
}

// selectMutants returns the mutants with the given names, in that order, or all mutants
// if names is empty.
func selectMutants(all []mutants.Mutant, names []string) (some []mutants.Mutant, err error) {
	if len(names) == 0 {
		return all, nil
	}
	for _, name := range names {
		i := slices.IndexFunc(all, func(m mutants.Mutant) bool { return m.Name == name || m.File == name })
		if i < 0 {
			return nil, fmt.Errorf("%w: unknown mutant %q", campaign.ErrOptions, name)
		}
		some = append(some, all[i])
	}
	return some, nil
}
