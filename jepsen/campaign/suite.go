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

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// maxKeptFailures limits the failed runs whose artifacts are kept in full, so that a
// long suite does not fill the disk. Later ones keep only their results and the command
// that repeats them.
const maxKeptFailures = 20

// One in securedEvery runs uses a secured cluster.
const securedEvery = 3

// secured reports whether the cell's run with this seed uses a secured cluster.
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

// A Suite executes runs one after another until its time budget is spent.
type Suite struct {
	Options // shared by all runs; Dir is their parent directory, and their seeds derive from Seed (0: a random one)
	Cells   []Cell
	Budget  time.Duration
	Keep    bool // keep all artifacts of every run
	// Confirm repeats a run that did not pass with the same seed, and notes in its entry whether the result is reproducible.
	// The verdict is always that of the first run.
	Confirm bool
	Runs    int // maximum number of runs; 0: as many as fit into the budget

	failed   int // number of failed runs whose artifacts are kept in full
	tmp      string
	binaries map[bool]string // cached binaries, keyed by whether they have adjustable clocks
}

// An Entry is the result of one run of a cell. It is stored as a line of the suite's
// summary file.
type Entry struct {
	Cell
	Seed       uint64         `json:"seed"`
	Secured    bool           `json:"secured,omitempty"`
	Began      time.Time      `json:"began"`
	Took       time.Duration  `json:"took"`
	Operations int            `json:"operations"`
	OK         int            `json:"ok"`              // operations that succeeded; the rest failed or are indeterminate
	Injected   int            `json:"made"`            // number of faults injected
	Kinds      map[string]int `json:"kinds,omitempty"` // number of faults injected, by kind
	Answer     check.Answer   `json:"answer"`
	Why        string         `json:"why,omitempty"`     // why the run was skipped or did not pass
	Skipped    []string       `json:"skipped,omitempty"` // faults that this machine cannot inject
	Command    string         `json:"command"`
	Dir        string         `json:"dir"`
}

// Reason returns the first line of Why.
func (e *Entry) Reason() string {
	line, _, _ := strings.Cut(e.Why, "\n")
	return line
}

// Answers of runs that produced no verdict.
const (
	Skipped check.Answer = "SKIPPED"
	Errored check.Answer = "ERROR" // the run could not be completed
	// Once marks, in summaries of earlier versions, a run that did not pass at first and passed when repeated.
	//
	// Deprecated: A suite no longer gives this answer. The first verdict stands.
	Once check.Answer = "ONCE"
)

// Summary returns the path of the summary file, to which every invocation of the suite
// appends its entries.
func (s *Suite) Summary() string { return filepath.Join(s.Dir, "suite.jsonl") }

// ReadSummary reads the entries of earlier invocations. A missing file is not an error.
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

// Run executes the cells, starting with those that earlier invocations tried least
// often, and starts over when all are done. It returns the new entries and the cells
// that did not fit into the budget.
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
	s.binaries = map[bool]string{}
	for _, e := range before {
		if e.Answer != check.Pass && e.Answer != Skipped {
			s.failed++
		}
	}
	seeds := rand.New(rand.NewPCG(cmp.Or(s.Seed, rand.Uint64()), 0))
	cells, until := leastTried(s.Cells, before), time.Now().Add(s.Budget)
	// noVerdict counts consecutive runs without a verdict. Once every cell has had one,
	// retrying is pointless.
	longest, noVerdict := s.Time+5*time.Second, 0
	for i := 0; noVerdict < len(cells) && ctx.Err() == nil && time.Until(until) > longest; i++ {
		if s.Runs > 0 && i == s.Runs {
			break
		}
		e := s.runAndTidy(ctx, cells[i%len(cells)], seeds.Uint64())
		if s.Confirm && e.Answer != check.Pass && e.Answer != Skipped && ctx.Err() == nil {
			e.Why = fmt.Sprintf("(repeated with the same seed: %s) %s", s.runAndTidy(ctx, e.Cell, e.Seed).Answer, e.Why)
		}
		if ctx.Err() != nil && e.Answer == Errored {
			break // the run was interrupted, so its result is meaningless
		}
		longest = max(longest, e.Took)
		if noVerdict++; e.Answer != Skipped && e.Answer != Errored {
			noVerdict = 0
		}
		tried = append(tried, e)
		fmt.Fprintf(progress, "%s  %s: %d operations, %d faults in %v %s\n", e.Answer, e.Cell, e.Operations, e.Injected, e.Took.Round(time.Second), e.Reason())
		if err := s.appendEntry(e); err != nil {
			return tried, nil, err
		}
	}
	return tried, cells[min(len(tried), len(cells)):], nil
}

// runAndTidy runs a cell and deletes the artifacts that need not be kept.
func (s *Suite) runAndTidy(ctx context.Context, c Cell, seed uint64) Entry {
	e := s.runCell(ctx, c, seed)
	if err := s.tidy(e); err != nil {
		e.Why = err.Error()
	}
	return e
}

// runCell runs a cell once.
func (s *Suite) runCell(ctx context.Context, c Cell, seed uint64) Entry {
	o := s.Options
	o.Workload, o.Faults, o.Seed = c.Workload, c.faultsOfRun(), seed
	o.Secured = c.secured(seed)
	o.Dir = filepath.Join(s.Dir, fmt.Sprintf("%s-%s-%d", time.Now().Format("20060102-150405"), o.Workload, o.Seed))
	e := Entry{Cell: c, Seed: seed, Secured: o.Secured, Command: o.Command(), Dir: o.Dir}
	var r *Result
	err := s.setBinary(ctx, &o)
	if e.Began = time.Now(); err == nil { // exclude the build time, which many runs share
		r, err = Run(ctx, o, io.Discard)
	}
	e.Took = time.Since(e.Began)
	switch {
	case errors.Is(err, netlab.ErrUnsupported) || errors.Is(err, ErrUnsupported):
		e.Answer, e.Why = Skipped, err.Error()
		return e
	case err != nil:
		e.Answer, e.Why = Errored, err.Error()
		return e
	}
	for _, outcomes := range r.Counts {
		for _, n := range outcomes {
			e.Operations += n
		}
		e.OK += outcomes[history.OK]
	}
	e.Kinds = make(map[string]int)
	for _, f := range r.Faults {
		e.Kinds[f.Kind]++
	}
	e.Injected, e.Skipped, e.Answer = len(r.Faults), r.Skipped, r.Verdict.Answer()
	switch {
	case len(c.Faults) > 0 && len(r.Faults) == 0 && len(r.Skipped) == len(c.Faults) && e.Answer == check.Pass:
		e.Answer, e.Why = Skipped, "this machine can inject none of its faults: "+strings.Join(r.Skipped, "; ")
	case e.Answer != check.Pass && len(r.Verdict.Anomalies) > 0:
		e.Why = r.Verdict.Anomalies[0].String()
	case e.Answer != check.Pass:
		e.Why = r.Verdict.Undecided[0]
	}
	return e
}

// tidy prunes a run's artifacts, unless the run is one of the first maxKeptFailures
// failures.
func (s *Suite) tidy(e Entry) error {
	if s.Keep {
		return nil
	}
	if e.Answer != check.Pass && e.Answer != Skipped && s.failed < maxKeptFailures {
		s.failed++
		return nil
	}
	return Prune(e.Dir)
}

// setBinary gives o the binary that its faults need, and builds it on first use.
func (s *Suite) setBinary(ctx context.Context, o *Options) error {
	_, kinds, err := o.resolve()
	if err != nil {
		return err
	}
	clocks := slices.ContainsFunc(kinds, needsClocks)
	if o.built = s.binaries[clocks]; o.built != "" {
		return nil
	}
	dir := filepath.Join(s.tmp, fmt.Sprint(len(s.binaries)))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := o.Build(ctx, dir); err != nil {
		return err
	}
	s.binaries[clocks] = o.built
	return nil
}

// appendEntry appends an entry to the summary immediately, so that it survives an
// interruption.
func (s *Suite) appendEntry(e Entry) error {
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

// Prune deletes the large artifacts of a run. It keeps the options, the plots, and the
// results, which include the faults.
func Prune(dir string) error {
	var errs []error
	for _, name := range []string{"nodes", "history.jsonl", "faults.jsonl", "timeline.html"} {
		errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
	}
	return errors.Join(errs...)
}
