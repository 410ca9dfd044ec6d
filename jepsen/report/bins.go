package report

import (
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/plot"
)

// bins divides a run into n time intervals of equal width. The run may end partway
// through the last one.
type bins struct {
	width time.Duration
	n     int
}

// newBins divides span into 60 to 150 bins whose width is a round number. A span below
// 60 ms gets fewer.
func newBins(span time.Duration) bins {
	width := time.Millisecond
	for i := 0; span/width >= 150; i++ {
		width = width * []time.Duration{2, 5, 10}[i%3] / []time.Duration{1, 2, 5}[i%3]
	}
	return bins{width, int(span/width) + 1}
}

// index returns the index of the bin that contains t.
func (b bins) index(t time.Duration) int { return min(max(int(t/b.width), 0), b.n-1) }

// A sample is a duration that was measured at a point in the run.
type sample struct{ at, took time.Duration }

// quantiles returns the maximum, p99 and p50 of the samples in each bin as three
// series, with gaps for empty bins.
func (b bins) quantiles(samples []sample) []plot.Series {
	in := make([][]time.Duration, b.n)
	for _, s := range samples {
		i := b.index(s.at)
		in[i] = append(in[i], s.took)
	}
	lines := []plot.Series{{Name: "max", Color: 6}, {Name: "p99", Color: 5}, {Name: "p50", Color: 0}}
	for i, all := range in {
		slices.Sort(all)
		x := (b.width*time.Duration(i) + b.width/2).Seconds()
		for k, share := range []float64{1, .99, .5} {
			y := math.NaN()
			if len(all) > 0 {
				y = all[int(math.Ceil(share*float64(len(all))))-1].Seconds()
			}
			lines[k].Points = append(lines[k].Points, plot.Point{X: x, Y: y})
		}
	}
	return lines
}
