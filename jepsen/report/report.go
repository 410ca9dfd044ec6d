// Package report visualizes a run, like Jepsen's perf and timeline checkers. It plots
// throughput, latency and staleness over time, and writes an interactive timeline of
// all operations, each with the faults shaded in the background. Its only input is a
// [Run]: a history, its faults and its verdict.
package report

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/plot"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// A Run is the input of a report.
type Run struct {
	Title   string
	Ops     []history.Op
	Faults  []history.Fault
	Verdict check.Verdict
}

// Names of the files that Run.Write creates.
const (
	Timeline  = "timeline.html"
	Latency   = "latency.svg"
	Rate      = "rate.svg"
	Staleness = "staleness.svg"
)

// Plots returns the file names of the plots, in display order.
func Plots() []string { return []string{Rate, Latency, Staleness} }

// Write writes the report's files into dir. It omits plots that would be empty.
func (r *Run) Write(dir string) error {
	clients := slices.DeleteFunc(slices.Clone(r.Ops), func(o history.Op) bool { return o.Client < 0 })
	errs := []error{write(dir, Timeline, r.writeTimeline)}
	if len(clients) > 0 {
		errs = append(errs, write(dir, Rate, r.rates(clients).WriteSVG), write(dir, Latency, r.latencies(clients).WriteSVG))
	}
	if c := r.staleness(); c != nil {
		errs = append(errs, write(dir, Staleness, c.WriteSVG))
	}
	return errors.Join(errs...)
}

func write(dir, name string, content func(io.Writer) error) error {
	f, err := os.Create(filepath.Join(dir, name))
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(f, 1<<16)
	if err := errors.Join(content(w), w.Flush(), f.Close()); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}

// bands returns the shaded intervals that mark the faults in a plot.
func (r *Run) bands() (bands []plot.Band) {
	for _, f := range r.Faults {
		proof := f.Proof
		if f.Error != "" {
			proof = "no proof: " + f.Error
		}
		bands = append(bands, plot.Band{
			From: f.Begin.Seconds(), To: f.End.Seconds(), Name: f.Kind,
			Text: fmt.Sprintf("%s, %v to %v\n%s\n%s", f.Kind, f.Begin.Round(time.Millisecond), f.End.Round(time.Millisecond), f.What, proof),
		})
	}
	return bands
}

// span returns the time from the start of the run to the end of the last operation or
// fault.
func (r *Run) span() (end time.Duration) {
	for _, o := range r.Ops {
		end = max(end, o.End)
	}
	for _, f := range r.Faults {
		end = max(end, f.End)
	}
	return end
}

// axis returns the time axis for a run of the given length.
func axis(end time.Duration) plot.Axis {
	return plot.Axis{Label: "time since the start of the run", Max: end.Seconds(), Format: plot.Seconds}
}
