package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/bench/internal/results"
)

// A report collects the measurements of all runs.
type report struct {
	began         time.Time
	before, after string // load averages
	fsync         []float64
	names         []string // benchmark names, in the order in which they ran
	tables        map[string]*table
}

// A table holds the measurements of one benchmark. values is indexed by system, then by
// figure name.
type table struct {
	figures []figure // the rows, in order; only names and units are used
	values  map[string]map[string][]float64
	notes   []string
}

func newReport() *report {
	return &report{began: time.Now(), before: loadAverage(), tables: make(map[string]*table)}
}

func (r *report) end() { r.after = loadAverage() }

// probe samples the fsync latency of the disk that holds dir.
func (r *report) probe(dir string) error {
	all, err := probeFsync(dir)
	r.fsync = append(r.fsync, all...)
	return err
}

// add records the figures of a run. If the run failed, it keeps the figures obtained so
// far and adds a note.
func (r *report) add(name, system string, figures []figure, err error) {
	t := r.tables[name]
	if t == nil {
		t = &table{values: make(map[string]map[string][]float64)}
		r.tables[name] = t
		r.names = append(r.names, name)
	}
	if err != nil && !errors.Is(err, errUnsupported) {
		if note := fmt.Sprintf("%s, %s: a run failed: %s", name, system, firstLine(err)); !slices.Contains(t.notes, note) {
			t.notes = append(t.notes, note)
		}
	}
	if t.values[system] == nil {
		t.values[system] = make(map[string][]float64)
	}
	for _, f := range figures {
		if !slices.ContainsFunc(t.figures, func(g figure) bool { return g.name == f.name }) {
			t.figures = append(t.figures, f)
		}
		t.values[system][f.name] = append(t.values[system][f.name], f.value)
	}
}

// failed reports whether any run has failed.
func (r *report) failed() bool {
	return slices.ContainsFunc(r.names, func(name string) bool { return len(r.tables[name].notes) > 0 })
}

// results returns the throughput and the CPU time per operation of every run. If a
// benchmark measures several rates, the first is its throughput.
func (r *report) results() []results.Result {
	var all []results.Result
	for _, name := range r.names {
		t := r.tables[name]
		for _, s := range systems {
			add := func(figure string, scale float64, unit string) {
				for _, v := range t.values[s.name][figure] {
					all = append(all, results.Result{Name: "Strong/" + s.name + "/" + name, Value: v * scale, Unit: unit})
				}
			}
			if i := slices.IndexFunc(t.figures, func(f figure) bool { return f.unit == "1/s" }); i >= 0 {
				add(t.figures[i].name, 1, "ops/s")
			}
			add(serverCPU, 1e3, "server-cpu-ns/op")
			add(clientCPU, 1e3, "client-cpu-ns/op")
		}
	}
	return all
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

// write prints everything as Markdown.
func (r *report) write(w io.Writer) {
	fmt.Fprintf(w, "## Strong keyspaces beside other stores\n\n`go -C bench run ./strong %s`, %s, %s, %d cores, %s. Load average before %s, after %s.\n",
		strings.Join(os.Args[1:], " "), r.began.Format("2006-01-02"), cpuModel(), runtime.NumCPU(), runtime.Version(), r.before, r.after)
	fmt.Fprintf(w, "An append of 4 KiB with fsync took p50 %s ms, p99 %s ms meanwhile (%d probes).\n\n", measure.Format(measure.Percentile(r.fsync, 50)), measure.Format(measure.Percentile(r.fsync, 99)), len(r.fsync))
	fmt.Fprintf(w, "Three servers, each a process, and one client process, all on this machine and its one disk, every write synced; values of %d B, %d keys; clients wait for each answer. Median (least to most; runs).\n\n", valueBytes, keys)
	var cols []system
	for _, s := range systems {
		if slices.ContainsFunc(r.names, func(n string) bool { return len(r.tables[n].values[s.name]) > 0 }) {
			cols = append(cols, s)
			fmt.Fprintf(w, "- **%s**: %s.\n", s.name, s.config)
		}
	}
	fmt.Fprint(w, "\n| cell | |")
	for _, s := range cols {
		fmt.Fprintf(w, " %s |", s.name)
	}
	fmt.Fprintf(w, "\n|---|---|%s\n", strings.Repeat("---|", len(cols)))
	for _, name := range r.names {
		t := r.tables[name]
		for i, f := range t.figures {
			label := name
			if i > 0 {
				label = ""
			}
			fmt.Fprintf(w, "| %s | %s |", label, title(f))
			for _, s := range cols {
				fmt.Fprintf(w, " %s |", measure.Summary(t.values[s.name][f.name]))
			}
			fmt.Fprintln(w)
		}
	}
	for _, name := range r.names {
		for _, n := range r.tables[name].notes {
			fmt.Fprintf(w, "\n%s.\n", n)
		}
	}
}

func title(f figure) string {
	if f.unit == "" {
		return f.name
	}
	return f.name + ", " + f.unit
}

// brief formats the figures of one run on a single line.
func brief(figures []figure) string {
	words := make([]string, len(figures))
	for i, f := range figures {
		words[i] = fmt.Sprintf("%s %s", title(f), measure.Format(f.value))
	}
	return strings.Join(words, "; ")
}
