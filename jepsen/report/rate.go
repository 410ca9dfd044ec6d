package report

import (
	"cmp"
	"slices"

	"github.com/meshkv/meshkv/internal/base/plot"
	"github.com/meshkv/meshkv/jepsen/history"
)

// The outcomes in stacking order, with the color and legend that each has in all plots.
var (
	outcomes = []history.Outcome{history.OK, history.Failed, history.Unknown}
	colors   = []int{0, 4, 3}
	legends  = []string{"ok", "fail: not applied", "info: unknown"}
)

// rates plots the completed operations per second, with one panel per node.
func (r *Run) rates(clients []history.Op) *plot.Panels {
	b := newBins(r.span())
	p := &plot.Panels{
		Title: r.Title + ": operations per second", Note: "By node and outcome. Shaded: faults; hover over one for its proof.",
		X: axis(r.span()), Y: plot.Axis{Format: plot.Count}, Bin: b.width.Seconds(), Parts: legends, Colors: colors, Bands: r.bands(),
	}
	of := map[string]plot.Panel{}
	for _, o := range clients {
		n, known := of[o.Node]
		if !known {
			n = plot.Panel{Name: o.Node, Parts: make([][]float64, len(outcomes))}
			for i := range n.Parts {
				n.Parts[i] = make([]float64, b.n)
			}
			of[o.Node] = n
		}
		n.Parts[max(slices.Index(outcomes, o.Outcome), 0)][b.index(o.End)] += 1 / b.width.Seconds()
	}
	for _, n := range of {
		p.Rows = append(p.Rows, n)
	}
	slices.SortFunc(p.Rows, func(a, b plot.Panel) int { return compareNames(a.Name, b.Name) })
	return p
}

// compareNames orders node names numerically, so that n2 comes before n10.
func compareNames(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) }
