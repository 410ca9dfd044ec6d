package plot

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// Panels is a vertical stack of small stacked-column charts that share the x axis and
// the y scale.
type Panels struct {
	Title, Note string
	X, Y        Axis     // Log is ignored
	Bin         float64  // width of a column, in units of the x axis
	Parts       []string // names of the stacked parts, for the legend
	Colors      []int    // palette index of each part; defaults to the part's index
	Rows        []Panel
	Bands       []Band
}

// A Panel is one chart of [Panels]. Parts[k][i] is the value of part k in bin i; the
// first bin starts at X.Min.
type Panel struct {
	Name  string
	Parts [][]float64
}

const (
	panelHeight = 64
	panelGap    = 10
)

// WriteSVG writes the chart to w as SVG.
func (p *Panels) WriteSVG(w io.Writer) error {
	highest, bins := []float64{0}, 0
	for _, r := range p.Rows {
		for _, values := range r.Parts {
			bins = max(bins, len(values))
		}
		for i := range bins {
			highest = append(highest, r.stackHeight(len(r.Parts), i))
		}
	}
	p.X.Log, p.Y.Log = false, false
	x, y := newScale(p.X, []float64{p.X.Min, p.X.Min + p.Bin*float64(bins)}), newScale(p.Y, highest)
	px := func(v float64) float64 { return left + plotWidth*min(x.at(v), 1) }
	foot := top + float64(len(p.Rows))*(panelHeight+panelGap)
	out := &canvas{}
	out.head(width, max(int(foot), top+20*len(p.Parts))+bottom, p.Title, p.Note)
	for i, r := range p.Rows {
		head := top + float64(i)*(panelHeight+panelGap)
		py := func(v float64) float64 { return head + panelHeight*(1-y.at(v)) }
		out.shadeBands(p.Bands, px, head, panelHeight)
		for _, v := range x.ticks {
			out.line(px(v), head, px(v), head+panelHeight, gridStyle)
		}
		for k, values := range r.Parts {
			if slices.Max(append(values, 0)) > 0 {
				out.add(`<path d="%s" %s/>`, r.columns(k, p.X.Min, p.Bin, px, py), fill(p.color(k)))
			}
		}
		out.add(`<rect x="%d" y="%.1f" width="%d" height="%d" %s/>`, left, head, plotWidth, panelHeight, frameStyle)
		out.labelBands(p.Bands, px, head, panelHeight, i == 0)
		out.text(left-8, head+panelHeight, "end", `class="soft" font-size="10"`, "0")
		out.text(left-8, head+9, "end", `class="soft" font-size="10"`, y.format(y.hi))
		out.text(left-8, head+panelHeight/2+5, "end", `font-weight="bold"`, r.Name)
	}
	for _, v := range x.ticks {
		out.text(px(v), foot+8, "middle", "", x.format(v))
	}
	out.text(left+plotWidth/2, foot+32, "middle", "", p.X.Label)
	for k, name := range p.Parts {
		at := float64(top + 2 + 20*k)
		out.add(`<rect x="%d" y="%.1f" width="14" height="14" %s/>`, left+plotWidth+14, at, fill(p.color(k)))
		out.text(left+plotWidth+36, at+11, "start", "", name)
	}
	return out.write(w)
}

func (p *Panels) color(part int) int {
	if part < len(p.Colors) {
		return p.Colors[part]
	}
	return part
}

// stackHeight returns the sum of the first parts values in the given bin.
func (r *Panel) stackHeight(parts, bin int) (sum float64) {
	for _, values := range r.Parts[:parts] {
		if bin < len(values) {
			sum += values[bin]
		}
	}
	return sum
}

// columns returns the SVG path that outlines part k: along its upper edge, and back
// along the top of the parts below it.
func (r *Panel) columns(k int, from, bin float64, px, py func(float64) float64) string {
	var path strings.Builder
	n := len(r.Parts[k])
	for i := range n {
		fmt.Fprintf(&path, "%c%.1f %.1fH%.1f", "ML"[min(i, 1)], px(from+bin*float64(i)), py(r.stackHeight(k+1, i)), px(from+bin*float64(i+1)))
	}
	for i := n - 1; i >= 0; i-- {
		fmt.Fprintf(&path, "L%.1f %.1fH%.1f", px(from+bin*float64(i+1)), py(r.stackHeight(k, i)), px(from+bin*float64(i)))
	}
	return path.String() + "Z"
}
