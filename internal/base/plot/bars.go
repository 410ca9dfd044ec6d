package plot

import (
	"io"
	"slices"
)

// A Bar is one row of a [Bars] chart, with one value for each of the chart's parts.
type Bar struct {
	Name  string
	Parts []float64
}

// Bars is a horizontal stacked bar chart.
type Bars struct {
	Title, Note string
	X           Axis     // Log is ignored for Bars, but applies to Dots
	Parts       []string // names of the parts, for the legend
	Rows        []Bar
}

// Dots is a dot plot: each row shows its values on a common axis, with one color per
// part.
type Dots Bars

const (
	rowHeight = 26
	nameWidth = 190
)

// WriteSVG writes the chart to w as SVG.
func (b *Bars) WriteSVG(w io.Writer) error {
	var totals []float64
	for _, r := range b.Rows {
		sum := 0.0
		for _, v := range r.Parts {
			sum += v
		}
		totals = append(totals, sum)
	}
	b.X.Log = false
	return b.write(w, totals, func(out *canvas, px func(float64) float64, y float64, values []float64) {
		at := 0.0
		for k, v := range values {
			if v > 0 {
				out.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="%d" %s/>`, px(at), y+4, px(at+v)-px(at), rowHeight-8, fill(k))
			}
			at += v
		}
	})
}

// WriteSVG writes the chart to w as SVG.
func (d *Dots) WriteSVG(w io.Writer) error {
	var all []float64
	for _, r := range d.Rows {
		all = append(all, r.Parts...)
	}
	return (*Bars)(d).write(w, all, func(out *canvas, px func(float64) float64, y float64, values []float64) {
		there := slices.DeleteFunc(slices.Clone(values), func(v float64) bool { return v <= 0 })
		if len(there) > 0 {
			out.line(px(slices.Min(there)), y+rowHeight/2, px(slices.Max(there)), y+rowHeight/2, `class="range" stroke-width="2"`)
		}
		for k, v := range values {
			if v > 0 {
				out.add(`<circle cx="%.1f" cy="%.1f" r="5" %s/>`, px(v), y+rowHeight/2, fill(k))
			}
		}
	})
}

// write draws an axis that covers all values, the row names and the legend. It calls
// row to draw the values of each row, whose top edge is y.
func (b *Bars) write(w io.Writer, all []float64, row func(out *canvas, px func(float64) float64, y float64, parts []float64)) error {
	x := newScale(b.X, all)
	span := float64(width - nameWidth - right)
	px := func(v float64) float64 { return nameWidth + span*x.at(v) }
	foot := float64(top + rowHeight*len(b.Rows))
	out := &canvas{}
	out.head(width, max(int(foot), top+20*len(b.Parts))+bottom, b.Title, b.Note)
	for _, v := range x.minor {
		out.line(px(v), top, px(v), foot, minorStyle)
	}
	for _, v := range x.ticks {
		out.line(px(v), top, px(v), foot, gridStyle)
		out.text(px(v), foot+18, "middle", "", x.format(v))
	}
	for i, r := range b.Rows {
		y := float64(top + rowHeight*i)
		out.text(nameWidth-8, y+rowHeight/2+4, "end", "", r.Name)
		row(out, px, y, r.Parts)
	}
	out.line(nameWidth, top, nameWidth, foot, frameStyle)
	out.text(nameWidth+span/2, foot+42, "middle", "", b.X.Label)
	for k, name := range b.Parts {
		y := float64(top + 2 + 20*k)
		out.add(`<rect x="%d" y="%.1f" width="14" height="14" %s/>`, width-right+20, y, fill(k))
		out.text(width-right+42, y+11, "start", "", name)
	}
	return out.write(w)
}
