package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/meshkv/meshkv/bench/internal/measure"
	"github.com/meshkv/meshkv/bench/internal/results"
)

const benchstat = "golang.org/x/perf/cmd/benchstat@v0.0.0-20260929162123-406019bb8b68"

func (w workspace) installBenchstat(ctx context.Context) error {
	if _, err := w.run(ctx, string(w), "go", "install", benchstat); err != nil {
		return fmt.Errorf("install benchstat: %w", err)
	}
	return nil
}

// report prints benchstat's comparison, followed by the ratios. benchstat alone omits the
// ratio wherever the difference is not statistically significant.
func (w workspace) report(ctx context.Context, out io.Writer, base, tree *version) error {
	// A 95% confidence interval, benchstat's default, would require six rounds.
	args := []string{"-confidence", "0.9"}
	for _, v := range []*version{base, tree} {
		args = append(args, v.label+"="+string(v.results()))
	}
	tables, err := w.run(ctx, string(w), w.path("benchstat"), args...)
	if err != nil {
		return err
	}
	before, err := base.results().Read()
	if err != nil {
		return err
	}
	after, err := tree.results().Read()
	if err != nil {
		return err
	}
	fmt.Fprintln(out, tables)
	return writeRatios(out, base.label, before, after)
}

// A metric identifies the samples that are compared with each other.
type metric struct{ name, unit string }

// writeRatios divides each result of the working tree by that of the base in the same
// round, and prints the median and the range of each metric's ratios. Pairing the runs
// cancels slow changes in the speed of the machine.
func writeRatios(out io.Writer, baseLabel string, base, tree []results.Result) error {
	sameMetric := func(a, b results.Result) bool { return a.Name == b.Name && a.Unit == b.Unit }
	if !slices.EqualFunc(base, tree, sameMetric) {
		return fmt.Errorf("%s and the working tree have reported different metrics", baseLabel)
	}
	var order []metric
	ratios := make(map[metric][]float64)
	for i, r := range tree {
		m := metric{r.Name, r.Unit}
		if ratios[m] == nil {
			order = append(order, m)
		}
		ratios[m] = append(ratios[m], r.Value/base[i].Value)
	}
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "benchmark\tunit\ttree ÷ %s\trange\tall rounds\n", baseLabel)
	for _, m := range order {
		median, lowest, highest := measure.Median(ratios[m]), slices.Min(ratios[m]), slices.Max(ratios[m])
		fmt.Fprintf(table, "%s\t%s\t%.2f\t%.2f–%.2f\t%s\n", m.name, m.unit, median, lowest, highest, trend(m.unit, lowest, highest))
	}
	return table.Flush()
}

// trend reports whether the working tree was at least 1% better in every round, at least
// 1% worse in every round, or neither. Higher is better for rates, and lower for everything else.
func trend(unit string, lowest, highest float64) string {
	switch isRate := strings.HasSuffix(unit, "/s"); {
	case lowest < 1.01 && highest > 0.99:
		return "~"
	case (lowest > 1) == isRate:
		return "better"
	default:
		return "worse"
	}
}
