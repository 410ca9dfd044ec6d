//go:build linux

package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"
)

// A report collects one figure per measurement and run.
type report struct{ rows []*row }

type row struct {
	name     string
	baseline time.Duration // what the figures are compared with, or 0
	runs     []time.Duration
}

func (r *report) add(name string, figure, baseline time.Duration) {
	i := slices.IndexFunc(r.rows, func(row *row) bool { return row.name == name })
	if i < 0 {
		i, r.rows = len(r.rows), append(r.rows, &row{name: name, baseline: baseline})
	}
	r.rows[i].runs = append(r.rows[i].runs, figure)
}

func (r *report) addLatencies(l latencies) {
	add := func(what string, zone int, samples []time.Duration, baseline time.Duration) {
		for _, p := range []int{50, 99} {
			r.add(fmt.Sprintf("%s zone %s, p%d", what, zones[zone], p), percentile(samples, p), baseline)
		}
	}
	r.add("local put, p50", percentile(l.localPut, 50), 0)
	r.add("local put, p99", percentile(l.localPut, 99), 0)
	for zone := range zones {
		add("propagation from", zone, l.propagation[zone], farthest(zone))
	}
	for zone := range zones {
		add("strong put in", zone, l.strongPut[zone], 0)
	}
	for zone := range zones {
		add("strong get in", zone, l.strongGet[zone], 0)
	}
}

// print writes the median and the range of each measurement.
func (r *report) print(out io.Writer) {
	ms := func(d time.Duration) float64 { return d.Seconds() * 1000 }
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "measurement\tmedian, ms\trange\t÷ direct one-way delay")
	for _, row := range r.rows {
		median := percentile(row.runs, 50)
		fmt.Fprintf(w, "%s\t%.1f\t%.1f to %.1f\t", row.name, ms(median), ms(slices.Min(row.runs)), ms(slices.Max(row.runs)))
		if row.baseline > 0 {
			fmt.Fprintf(w, "%.2f", ms(median)/ms(row.baseline))
		}
		fmt.Fprintln(w)
	}
	w.Flush()
}

// percentile returns the p-th percentile by the nearest-rank method, or 0 if there are no
// samples.
func percentile(samples []time.Duration, p int) time.Duration {
	if len(samples) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(samples))[(len(samples)*p+99)/100-1]
}
