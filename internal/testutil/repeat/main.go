// Repeat runs tests many times, and reports the failure rate and the CPU time of each one.
// Goroutines interleave differently in every run, even in virtual time, so one pass proves little.
//
//	go run ./internal/testutil/repeat [-for DURATION] [-run REGEXP] [-short] PACKAGE...
//
// Every test runs once, in a process of its own. Further rounds follow until the time is up.
// A single failure fails the command.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"time"
)

type options struct {
	packages []string
	pattern  string
	duration time.Duration
	maxRuns  int
	workers  int
	short    bool
	dir      string
}

func main() {
	var o options
	flag.StringVar(&o.pattern, "run", "", "run only the top-level tests that match this `regexp`")
	flag.DurationVar(&o.duration, "for", 0, "how long to run, not counting compilation; 0 runs each test once")
	flag.IntVar(&o.maxRuns, "max", 100, "the most runs of one test")
	flag.IntVar(&o.workers, "p", runtime.GOMAXPROCS(0), "the number of tests that run at a time")
	flag.BoolVar(&o.short, "short", false, "run the tests at the size of \"make test\"")
	flag.StringVar(&o.dir, "out", filepath.Join("bin", "repeat"), "the `directory` for the table of all tests and the output of failures")
	flag.Parse()
	o.packages = flag.Args()
	log.SetFlags(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o, os.Stdout); err != nil {
		log.Fatal("repeat: ", err)
	}
}

var errFailures = errors.New("some runs failed")

func run(ctx context.Context, o options, out io.Writer) error {
	if o.workers < 1 || o.maxRuns < 1 {
		return errors.New("-p and -max must be at least 1")
	}
	if err := os.MkdirAll(o.dir, 0o755); err != nil {
		return err
	}
	binaries, err := os.MkdirTemp("", "meshkv-repeat-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(binaries)
	fmt.Fprintln(out, "compiling")
	tests, err := build(ctx, o, binaries)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "running %d tests\n", len(tests))
	tallies, err := repeat(ctx, o, tests, out)
	return errors.Join(err, report(tallies, o.dir, out))
}

// repeat runs batches of the tests until the time is up, and returns the tallies of the tests that ran.
func repeat(ctx context.Context, o options, tests []test, out io.Writer) ([]*tally, error) {
	type finished struct {
		tally  *tally
		result result
	}
	s := newSchedule(tests, o.maxRuns)
	deadline := time.Now().Add(o.duration)
	done := make(chan finished)
	running := 0
	var saveErr error
	for {
		for running < o.workers && ctx.Err() == nil {
			t, b := s.next(time.Until(deadline))
			if t == nil {
				break
			}
			running++
			go func() { done <- finished{t, t.test.run(ctx, b, o.short)} }()
		}
		if running == 0 {
			ran := slices.DeleteFunc(s.tallies, func(t *tally) bool { return t.runs == 0 })
			return ran, errors.Join(ctx.Err(), saveErr)
		}
		f := <-done
		running--
		if ctx.Err() != nil { // the batch was interrupted
			continue
		}
		f.tally.add(f.result)
		if f.result.failure != nil && f.tally.failures == 1 {
			path := logPath(o.dir, f.tally.test)
			saveErr = errors.Join(saveErr, os.WriteFile(path, f.result.failure, 0o644))
			fmt.Fprintf(out, "FAIL %v: see %s\n", f.tally.test, path)
		}
	}
}
