package main

import "time"

// batchTime is the intended duration of a batch. It is long compared with the start of a process.
const batchTime = 500 * time.Millisecond

// A batch is a number of consecutive runs of one test in one process.
type batch struct{ runs, cpus int }

// A tally sums the results of one test.
type tally struct {
	test                    test
	runs, failures, batches int
	elapsed, cpu            time.Duration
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
	t.elapsed += r.elapsed
	t.cpu += r.cpu
}

func (t *tally) cpuPerRun() time.Duration { return t.cpu / time.Duration(t.runs) }

// A schedule shares time equally among tests.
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

// next marks the test that has had the least time as running, and returns its next batch. It
// returns nil if no test is due. Every test gets its first run, even if no time remains.
func (s *schedule) next(remaining time.Duration) (*tally, batch) {
	var least *tally
	for _, t := range s.tallies {
		finished := t.skipped || t.runs >= s.maxRuns
		late := t.runs > 0 && remaining <= 0
		if t.running || finished || late {
			continue
		}
		if least == nil || t.elapsed < least.elapsed {
			least = t
		}
	}
	if least == nil {
		return nil, batch{}
	}
	least.running = true
	fitting := int(batchTime * time.Duration(least.runs) / max(least.elapsed, 1))
	// "make test" uses one CPU, and some interleavings need two.
	return least, batch{runs: min(max(fitting, 1), s.maxRuns-least.runs), cpus: 1 + least.batches%2}
}
