package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

const modulePrefix = "github.com/meshkv/meshkv/"

// An event is one line of "go test -json"; see "go doc cmd/test2json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // seconds
}

// A packageRun is the state of one package's tests.
type packageRun struct {
	name    string
	seconds float64
	cached  bool // go test replayed an earlier pass
	// pending has the output of each unfinished test. The package's own output has the key "".
	pending map[string]*strings.Builder
	// retained is the output of finished tests that is printed if the package fails.
	retained strings.Builder
	failed   []string // top-level tests
}

// A report turns events into progress lines and a summary.
type report struct {
	out              io.Writer
	total            int // packages; 0 if unknown
	start, lastPrint time.Time

	running  map[string]*packageRun // by name
	finished []*packageRun          // without the cached ones
	cached   int                    // packages
	results  map[string]int         // the number of top-level tests, by their final action
	skips    map[string]bool        // the lines that match skipReport, each with its package
	failures []string               // one line for each failed package
}

var (
	skipReport = regexp.MustCompile(`SKIPPED|NOTHING WAS TESTED`)
	position   = regexp.MustCompile(`^\S+\.go:\d+: `)
	// framing matches the lines that only a verbose run prints.
	framing = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT|NAME) |\s*--- (PASS|SKIP): )`)
)

func newReport(out io.Writer, total int) *report {
	return &report{
		out: out, total: total, start: time.Now(), lastPrint: time.Now(),
		running: map[string]*packageRun{}, results: map[string]int{}, skips: map[string]bool{},
	}
}

func (r *report) printf(format string, args ...any) {
	fmt.Fprintf(r.out, format, args...)
	r.lastPrint = time.Now()
}

func (r *report) elapsed() time.Duration { return time.Since(r.start).Round(time.Second) }

// add handles one line of "go test -json".
func (r *report) add(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil {
		r.printf("%s", line)
		return
	}
	if e.Package == "" { // the compiler's output
		r.printf("%s", e.Output)
		return
	}
	name := strings.TrimPrefix(e.Package, modulePrefix)
	p := r.running[name]
	if p == nil {
		p = &packageRun{name: name, pending: map[string]*strings.Builder{}}
		r.running[name] = p
	}
	switch e.Action {
	case "output":
		if e.Test == "" && strings.HasPrefix(e.Output, "ok  \t"+e.Package+"\t(cached)") {
			p.cached = true
		}
		if p.pending[e.Test] == nil {
			p.pending[e.Test] = new(strings.Builder)
		}
		p.pending[e.Test].WriteString(e.Output)
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.finishPackage(p, e)
		} else {
			r.finishTest(p, e)
		}
	}
}

func (r *report) finishTest(p *packageRun, e event) {
	r.collect(p, e.Test, e.Action == "fail")
	if !strings.Contains(e.Test, "/") {
		r.results[e.Action]++
		if e.Action == "fail" {
			p.failed = append(p.failed, e.Test)
		}
	}
}

// collect records the skips in the pending output of a test, and retains that output if the
// test failed. It also retains output with an unindented line, which was written directly to
// stdout or stderr: go test attributes such a line to whichever test logged last.
func (r *report) collect(p *packageRun, test string, failed bool) {
	output := p.pending[test]
	if output == nil {
		return
	}
	delete(p.pending, test)
	var lines []string
	retain := failed
	for line := range strings.Lines(output.String()) {
		if framing.MatchString(line) {
			continue
		}
		if skipReport.MatchString(line) {
			r.skips[p.name+": "+position.ReplaceAllString(strings.TrimSpace(line), "")] = true
		}
		retain = retain || !strings.HasPrefix(line, "    ")
		lines = append(lines, line)
	}
	if retain {
		p.retained.WriteString(strings.Join(lines, ""))
	}
}

func (r *report) finishPackage(p *packageRun, e event) {
	delete(r.running, p.name)
	if e.Action == "skip" { // the package has no tests
		r.total--
		return
	}
	// After a panic or a timeout, some tests are unfinished. The package's own output comes last.
	for _, test := range slices.Backward(slices.Sorted(maps.Keys(p.pending))) {
		r.collect(p, test, true)
	}
	if p.cached {
		r.cached++
		return
	}
	p.seconds = e.Elapsed
	r.finished = append(r.finished, p)
	result := "ok"
	if e.Action == "fail" {
		result = "FAIL"
		r.printf("%s", &p.retained)
		r.failures = append(r.failures, strings.Join(append([]string{p.name}, p.failed...), " "))
	}
	progress := fmt.Sprint(len(r.finished) + r.cached)
	if r.total > 0 {
		progress += fmt.Sprint("/", r.total)
	}
	r.printf("%-4s %-40s %6.1fs  [%s]\n", result, p.name, p.seconds, progress)
}

// printStatus prints what go test is doing while no package finishes.
func (r *report) printStatus() {
	status := "compiling"
	if len(r.running) > 0 {
		status = "running " + strings.Join(slices.Sorted(maps.Keys(r.running)), ", ")
	}
	r.printf("...  %v: %s\n", r.elapsed(), status)
}

// summarize prints the summary, and reports whether the run passed. exit is the result of the go command.
func (r *report) summarize(exit error) bool {
	r.printf("\n")
	for _, skip := range slices.Sorted(maps.Keys(r.skips)) {
		r.printf("skipped in %s\n", skip)
	}
	if len(r.finished) > 3 {
		slices.SortStableFunc(r.finished, func(a, b *packageRun) int { return cmp.Compare(b.seconds, a.seconds) })
		var slowest []string
		for _, p := range r.finished[:3] {
			slowest = append(slowest, fmt.Sprintf("%s (%.0fs)", p.name, p.seconds))
		}
		r.printf("slowest: %s\n", strings.Join(slowest, ", "))
	}
	if r.cached > 0 {
		r.printf("cached: %d packages are unchanged since they passed, and did not run\n", r.cached)
	}
	for _, failure := range r.failures {
		r.printf("failed: %s\n", failure)
	}
	passed := exit == nil && len(r.failures) == 0
	if !passed && len(r.failures) == 0 {
		r.printf("failed: go test: %v\n", exit)
	}
	result := "PASS"
	if !passed {
		result = "FAIL"
	}
	r.printf("%s: %d tests passed, %d failed and %d skipped in %d packages (%v)\n",
		result, r.results["pass"], r.results["fail"], r.results["skip"], len(r.finished)+r.cached, r.elapsed())
	return passed
}
