package main

import "time"

// A batch is a number of consecutive runs of one test in one process.
type batch struct{ runs, cpus int }

// A tally sums the results of one test.
type tally struct {
	test                    test
	runs, failures, batches int
	cpu                     time.Duration
	running, skipped        bool
}

func (t *tally) add(r result) {
	t.running = false
	t.skipped = r.passes == 0 && r.failure == nil
	t.batches++
	t.runs += r.passes
	if r.failure != nil {
		t.runs++
		t.failures++
	}
	t.cpu += r.cpu
}

func (t *tally) cpuPerRun() time.Duration { return t.cpu / time.Duration(t.runs) }

// A schedule runs all tests equally often. Equal shares of time would neglect the largest tests, which have
// the most interleavings.
type schedule struct {
	tallies []*tally
	maxRuns int
}

func newSchedule(tests []test, maxRuns int) *schedule {
	s := &schedule{maxRuns: maxRuns}
	for _, t := range tests {
		s.tallies = append(s.tallies, &tally{test: t})
	}
	return s
}

// next marks the test that has had the fewest runs as running, and returns its next batch. It
// returns nil if no test is due. Every test gets its first run, even if no time remains.
func (s *schedule) next(remaining time.Duration) (*tally, batch) {
	var least *tally
	for _, t := range s.tallies {
		finished := t.skipped || t.runs >= s.maxRuns
		late := t.runs > 0 && remaining <= 0
		if t.running || finished || late {
			continue
		}
		if least == nil || t.runs < least.runs {
			least = t
		}
	}
	if least == nil {
		return nil, batch{}
	}
	least.running = true
	// After the first run, a process runs its test twice, which exposes state that a run leaves behind.
	runs := min(least.runs+1, 2, s.maxRuns-least.runs)
	// "make test" uses one CPU, and some interleavings need two.
	return least, batch{runs: runs, cpus: 1 + least.batches%2}
}
