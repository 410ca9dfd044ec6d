//go:build linux

package campaign

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// mostKept is how many runs are kept as a whole that did not pass, so that a campaign does not fill the disk. Of the others there
// are results and the command that makes them again.
const mostKept = 20

// securedEvery is how many runs there are to one with a secured cluster.
const securedEvery = 3

// secured reports whether the run of the cell with that seed has a secured cluster.
func (c Cell) secured(seed uint64) bool {
	return seed%securedEvery == 0 || slices.ContainsFunc(nemesis.All(), func(k nemesis.Kind) bool { return k.Secured && slices.Contains(c.Faults, k.Name) })
}

// faultsOfRun returns the faults of the cell, plus the one without which its workload's checker can only answer UNKNOWN.
func (c Cell) faultsOfRun() []string {
	if w, _ := workload.Find(c.Workload); w.RequiredFault != "" && !slices.Contains(c.Faults, w.RequiredFault) {
		return append(slices.Clone(c.Faults), w.RequiredFault)
	}
	return c.Faults
}

// A Suite is many runs, one after the other, until its budget is spent.
type Suite struct {
	Options // shared by all runs; Dir is their parent directory, and their seeds derive from Seed (0: a random one)
	Cells   []Cell
	Budget  time.Duration
	Keep    bool // all that there is of every run
	// Confirm repeats a run that did not pass with the same seed, and notes in its entry whether the result is reproducible.
	// The verdict is always that of the first run.
	Confirm bool
	Runs    int // maximum number of runs; 0: as many as fit into the budget

	failed   int // runs of which everything is kept
	tmp      string
	programs map[bool]string // built once; true: with clocks that can be wrong
}

// An Entry is what came of a cell: a line of the summary, to which each call adds.
type Entry struct {
	Cell
	Seed       uint64         `json:"seed"`
	Secured    bool           `json:"secured,omitempty"`
	Began      time.Time      `json:"began"`
	Took       time.Duration  `json:"took"`
	Operations int            `json:"operations"`
	OK         int            `json:"ok"`              // operations; the others were refused, or nobody knows
	Made       int            `json:"made"`            // faults
	Kinds      map[string]int `json:"kinds,omitempty"` // of those, and how many of each
	Answer     check.Answer   `json:"answer"`
	Why        string         `json:"why,omitempty"`     // the run was skipped, or not finished
	Skipped    []string       `json:"skipped,omitempty"` // faults that cannot be made here
	Command    string         `json:"command"`
	Dir        string         `json:"dir"`
}

// Reason is the first line of why.
func (e *Entry) Reason() string {
	line, _, _ := strings.Cut(e.Why, "\n")
	return line
}

// Answers of cells beside those of verdicts.
const (
	Skipped check.Answer = "SKIPPED"
	Broken  check.Answer = "ERROR" // the run was not finished
	// Once marks, in summaries of earlier versions, a run that did not pass at first and passed when repeated.
	//
	// Deprecated: A suite no longer gives this answer. The first verdict stands.
	Once check.Answer = "ONCE"
)

// Summary is the file in which the entries of all calls are, a line each.
func (s *Suite) Summary() string { return filepath.Join(s.Dir, "suite.jsonl") }

// ReadSummary reads the entries of earlier calls. There may be none.
func (s *Suite) ReadSummary() (all []Entry, err error) {
	f, err := os.Open(s.Summary())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	for in := json.NewDecoder(f); ; {
		var e Entry
		if err := in.Decode(&e); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("read %s: %w", f.Name(), err)
		}
		all = append(all, e)
	}
}

// Run makes runs of the cells, those first that earlier calls tried least, and begins anew when all were made. It returns what it tried,
// and the cells for which there was no time.
func (s *Suite) Run(ctx context.Context, progress io.Writer) (tried []Entry, left []Cell, err error) {
	if err := os.MkdirAll(s.Dir, 0o755); err != nil {
		return nil, nil, err
	}
	before, err := s.ReadSummary()
	if err != nil {
		return nil, nil, err
	}
	if s.tmp, err = os.MkdirTemp("", "meshkv-suite-"); err != nil {
		return nil, nil, err
	}
	defer os.RemoveAll(s.tmp)
	s.programs = map[bool]string{}
	for _, e := range before {
		if e.Answer != check.Pass && e.Answer != Skipped {
			s.failed++
		}
	}
	seeds := rand.New(rand.NewPCG(cmp.Or(s.Seed, rand.Uint64()), 0))
	cells, until := leastTried(s.Cells, before), time.Now().Add(s.Budget)
	longest, vain := s.Time+5*time.Second, 0 // runs without a verdict, one after the other: no use in trying all of them again
	for i := 0; vain < len(cells) && ctx.Err() == nil && time.Until(until) > longest; i++ {
		if s.Runs > 0 && i == s.Runs {
			break
		}
		e := s.one(ctx, cells[i%len(cells)], seeds.Uint64())
		if s.Confirm && e.Answer != check.Pass && e.Answer != Skipped && ctx.Err() == nil {
			e.Why = fmt.Sprintf("(repeated with the same seed: %s) %s", s.one(ctx, e.Cell, e.Seed).Answer, e.Why)
		}
		if ctx.Err() != nil && e.Answer == Broken {
			break // it was interrupted, and says nothing
		}
		longest = max(longest, e.Took)
		if vain++; e.Answer != Skipped && e.Answer != Broken {
			vain = 0
		}
		tried = append(tried, e)
		fmt.Fprintf(progress, "%s  %s: %d operations, %d faults in %v %s\n", e.Answer, e.Cell, e.Operations, e.Made, e.Took.Round(time.Second), e.Reason())
		if err := s.add(e); err != nil {
			return tried, nil, err
		}
	}
	return tried, cells[min(len(tried), len(cells)):], nil
}

// one is a run of a cell, of which is kept what has to be.
func (s *Suite) one(ctx context.Context, c Cell, seed uint64) Entry {
	e := s.try(ctx, c, seed)
	if err := s.tidy(e); err != nil {
		e.Why = err.Error()
	}
	return e
}

// try makes a run of a cell.
func (s *Suite) try(ctx context.Context, c Cell, seed uint64) Entry {
	o := s.Options
	o.Workload, o.Faults, o.Seed = c.Workload, c.faultsOfRun(), seed
	o.Secured = c.secured(seed)
	o.Dir = filepath.Join(s.Dir, fmt.Sprintf("%s-%s-%d", time.Now().Format("20060102-150405"), o.Workload, o.Seed))
	e := Entry{Cell: c, Seed: seed, Secured: o.Secured, Command: o.Command(), Dir: o.Dir}
	var r *Result
	err := s.program(ctx, &o)
	if e.Began = time.Now(); err == nil { // a program is built for many
		r, err = Run(ctx, o, io.Discard)
	}
	e.Took = time.Since(e.Began)
	switch {
	case errors.Is(err, netlab.ErrUnsupported) || errors.Is(err, ErrUnsupported):
		e.Answer, e.Why = Skipped, err.Error()
		return e
	case err != nil:
		e.Answer, e.Why = Broken, err.Error()
		return e
	}
	for _, ends := range r.Counts {
		for _, n := range ends {
			e.Operations += n
		}
		e.OK += ends[history.OK]
	}
	e.Kinds = make(map[string]int)
	for _, f := range r.Faults {
		e.Kinds[f.Kind]++
	}
	e.Made, e.Skipped, e.Answer = len(r.Faults), r.Skipped, r.Verdict.Answer()
	switch {
	case len(c.Faults) > 0 && len(r.Faults) == 0 && len(r.Skipped) == len(c.Faults) && e.Answer == check.Pass:
		e.Answer, e.Why = Skipped, "none of its faults can be made here: "+strings.Join(r.Skipped, "; ")
	case e.Answer != check.Pass && len(r.Verdict.Anomalies) > 0:
		e.Why = r.Verdict.Anomalies[0].String()
	case e.Answer != check.Pass:
		e.Why = r.Verdict.Undecided[0]
	}
	return e
}

// tidy leaves little of a run, unless it did not pass and is one of the first.
func (s *Suite) tidy(e Entry) error {
	if s.Keep {
		return nil
	}
	if e.Answer != check.Pass && e.Answer != Skipped && s.failed < mostKept {
		s.failed++
		return nil
	}
	return Prune(e.Dir)
}

// program gives a run the program that it needs.
func (s *Suite) program(ctx context.Context, o *Options) error {
	_, kinds, err := o.resolve()
	if err != nil {
		return err
	}
	clocks := slices.ContainsFunc(kinds, clocked)
	if o.built = s.programs[clocks]; o.built != "" {
		return nil
	}
	dir := filepath.Join(s.tmp, fmt.Sprint(len(s.programs)))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := o.Build(ctx, dir); err != nil {
		return err
	}
	s.programs[clocks] = o.built
	return nil
}

// add writes an entry to the summary at once: what comes later may be interrupted.
func (s *Suite) add(e Entry) error {
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(s.Summary(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Close())
}

// Prune leaves of a run its options, its results, the faults among them, and its pictures.
func Prune(dir string) error {
	var errs []error
	for _, name := range []string{"nodes", "history.jsonl", "faults.jsonl", "timeline.html"} {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}
