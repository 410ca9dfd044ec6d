package report

import (
	"math"

	"github.com/meshkv/meshkv/internal/base/plot"
	"github.com/meshkv/meshkv/jepsen/history"
)

// latencies plots the latency quantiles of successful operations, and a point for each
// failed or indeterminate one.
func (r *Run) latencies(clients []history.Op) *plot.Chart {
	b := newBins(r.span())
	var applied []sample
	lost := []plot.Series{{Name: "fail: not applied", Color: colors[1], DotsOnly: true}, {Name: "info: unknown", Color: colors[2], DotsOnly: true}}
	type spot struct{ line, x, y int }
	drawn := map[spot]bool{} // overlapping points are drawn only once
	for _, o := range clients {
		took := o.End - o.Begin
		if o.Outcome == history.OK {
			applied = append(applied, sample{o.Begin, took})
			continue
		}
		line := 0
		if o.Outcome == history.Unknown {
			line = 1
		}
		y := max(took.Seconds(), 1e-6)
		if at := (spot{line, int(4 * o.Begin / b.width), int(20 * math.Log10(y))}); !drawn[at] {
			drawn[at] = true
			lost[line].Points = append(lost[line].Points, plot.Point{X: o.Begin.Seconds(), Y: y})
		}
	}
	c := &plot.Chart{
		Title: r.Title + ": latency", Note: "Lines: successful operations, by invocation time. Shaded: faults; hover over one for its proof.",
		X: axis(r.span()), Y: plot.Axis{Label: "latency", Log: true, Format: plot.Seconds},
		Series: b.quantiles(applied), Bands: r.bands(),
	}
	for _, s := range lost {
		if len(s.Points) > 0 {
			c.Series = append(c.Series, s)
		}
	}
	return c
}
