// Package plot draws SVG charts that adapt to light and dark themes. It has only the
// features needed for the reports of simulations and fault tests, and its output is
// deterministic.
package plot

import (
	"fmt"
	"io"
	"math"
	"strings"
	"time"
)

// Layout of a chart, in pixels.
const (
	width, height            = 860, 520
	left, right, top, bottom = 84, 232, 64, 62
	plotWidth, plotHeight    = width - left - right, height - top - bottom
)

// An Axis configures the x or y axis of a chart.
type Axis struct {
	Label    string
	Log      bool
	Min, Max float64              // if both are zero, the range is derived from the data
	Format   func(float64) string // formats a tick label; the default is %g
}

// A Point is one point of a series.
type Point struct{ X, Y float64 }

// A Series is one line of a [Chart].
type Series struct {
	Name     string
	Color    int     // index into the palette
	Dash     bool    // dashed line, to distinguish two series of the same color
	Wide     bool    // thick translucent line, which stays visible under another one
	Dots     bool    // draw a marker at each point
	DotsOnly bool    // draw only the markers, without a line
	Steps    bool    // hold each value until the next point
	Points   []Point // a point whose Y is NaN leaves a gap in the line
}

// A Chart is a line chart.
type Chart struct {
	Title, Note string
	X, Y        Axis
	Series      []Series
	Bands       []Band
}

// Seconds formats a number of seconds as a tick label, such as "1.5 ms".
func Seconds(v float64) string {
	switch d := time.Duration(math.Round(v * 1e9)); {
	case d == 0:
		return "0"
	case d < time.Millisecond:
		return fmt.Sprintf("%g µs", v*1e6)
	case d < time.Second:
		return fmt.Sprintf("%.3g ms", v*1e3)
	case d < 100*time.Second:
		return fmt.Sprintf("%.3g s", v)
	default:
		return fmt.Sprintf("%.4g s", v)
	}
}

// Count formats a number as a tick label with thousands separators, such as "10,000".
func Count(v float64) string {
	if v < 1000 || v != math.Trunc(v) {
		return fmt.Sprintf("%g", v)
	}
	s := fmt.Sprintf("%.0f", v)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Bytes formats a number of bytes as a tick label, such as "2 MB".
func Bytes(v float64) string {
	switch {
	case v >= 1e9:
		return fmt.Sprintf("%g GB", v/1e9)
	case v >= 1e6:
		return fmt.Sprintf("%g MB", v/1e6)
	case v >= 1e3:
		return fmt.Sprintf("%g kB", v/1e3)
	}
	return fmt.Sprintf("%g B", v)
}

// A scale maps the values of an axis to the range 0 to 1.
type scale struct {
	axis   Axis
	lo, hi float64
	ticks  []float64
	minor  []float64
}

func newScale(a Axis, values []float64) scale {
	lo, hi := a.Min, a.Max
	if lo == 0 && hi == 0 {
		lo, hi = math.Inf(1), math.Inf(-1)
		for _, v := range values {
			if a.Log && v <= 0 {
				continue
			}
			lo, hi = min(lo, v), max(hi, v)
		}
		if lo > hi {
			lo, hi = 1, 10
		}
		if !a.Log {
			lo = min(lo, 0)
		}
	}
	s := scale{axis: a, lo: lo, hi: hi}
	if a.Log {
		from, to := math.Floor(math.Log10(lo)+1e-9), math.Ceil(math.Log10(hi)-1e-9)
		if to <= from {
			to = from + 1
		}
		if a.Min == 0 && a.Max == 0 {
			s.lo, s.hi = math.Pow(10, from), math.Pow(10, to)
		}
		for e := from; e <= to; e++ {
			for k := 1.0; k < 10; k++ {
				v := k * math.Pow(10, e)
				if v < s.lo*(1-1e-9) || v > s.hi*(1+1e-9) {
					continue
				}
				if k == 1 {
					s.ticks = append(s.ticks, v)
				} else {
					s.minor = append(s.minor, v)
				}
			}
		}
		return s
	}
	if hi <= lo {
		hi = lo + 1
	}
	step := math.Pow(10, math.Floor(math.Log10((hi-lo)/4)))
	for _, k := range []float64{1, 2, 5, 10} {
		if (hi-lo)/(k*step) <= 7 {
			step *= k
			break
		}
	}
	if a.Max == 0 {
		s.hi = step * math.Ceil(hi/step-1e-9)
	}
	for k := math.Ceil(lo/step - 1e-9); k*step <= s.hi+step*1e-6; k++ {
		s.ticks = append(s.ticks, k*step+0) // adding 0 turns -0 into 0
	}
	return s
}

func (s *scale) at(v float64) float64 {
	if s.axis.Log {
		v = max(v, s.lo)
		return math.Log(v/s.lo) / math.Log(s.hi/s.lo)
	}
	return (v - s.lo) / (s.hi - s.lo)
}

func (s *scale) format(v float64) string {
	if s.axis.Format != nil {
		return s.axis.Format(v)
	}
	return fmt.Sprintf("%g", v)
}

// WriteSVG writes the chart to w as SVG.
func (c *Chart) WriteSVG(w io.Writer) error {
	var xs, ys []float64
	for _, s := range c.Series {
		for _, p := range s.Points {
			if !math.IsNaN(p.Y) {
				xs, ys = append(xs, p.X), append(ys, p.Y)
			}
		}
	}
	x, y := newScale(c.X, xs), newScale(c.Y, ys)
	px := func(v float64) float64 { return left + plotWidth*x.at(v) }
	py := func(v float64) float64 { return top + plotHeight*(1-y.at(v)) }
	out := &canvas{}
	out.head(width, height, c.Title, c.Note)
	out.shadeBands(c.Bands, px, top, plotHeight)
	for _, v := range x.minor {
		out.line(px(v), top, px(v), top+plotHeight, minorStyle)
	}
	for _, v := range y.minor {
		out.line(left, py(v), left+plotWidth, py(v), minorStyle)
	}
	for _, v := range x.ticks {
		out.line(px(v), top, px(v), top+plotHeight, gridStyle)
		out.text(px(v), top+plotHeight+18, "middle", "", x.format(v))
	}
	for _, v := range y.ticks {
		out.line(left, py(v), left+plotWidth, py(v), gridStyle)
		out.text(left-8, py(v)+4, "end", "", y.format(v))
	}
	out.add(`<rect x="%d" y="%d" width="%d" height="%d" %s/>`, left, top, plotWidth, plotHeight, frameStyle)
	out.text(left+plotWidth/2, height-18, "middle", "", c.X.Label)
	out.add(`<text transform="translate(20 %d) rotate(-90)" text-anchor="middle" class="ink">%s</text>`, top+plotHeight/2, escaper.Replace(c.Y.Label))
	for i, s := range c.Series {
		style := stroke(s.Color) + ` stroke-width="2"`
		if s.Wide {
			style = stroke(s.Color) + ` stroke-width="6" stroke-opacity="0.5"`
		}
		if s.Dash {
			style += ` stroke-dasharray="6 4"`
		}
		var path strings.Builder
		for j, p := range s.Points {
			switch {
			case math.IsNaN(p.Y):
				continue
			case j == 0 || math.IsNaN(s.Points[j-1].Y):
				fmt.Fprintf(&path, "M%.1f %.1f", px(p.X), py(p.Y))
			case s.Steps:
				fmt.Fprintf(&path, "H%.1fV%.1f", px(p.X), py(p.Y))
			default:
				fmt.Fprintf(&path, "L%.1f %.1f", px(p.X), py(p.Y))
			}
			if s.Dots || s.DotsOnly {
				out.add(`<circle cx="%.1f" cy="%.1f" r="3" %s/>`, px(p.X), py(p.Y), fill(s.Color))
			}
		}
		ly := float64(top + 10 + 20*i)
		if s.DotsOnly {
			out.add(`<circle cx="%d" cy="%.1f" r="3" %s/>`, left+plotWidth+28, ly, fill(s.Color))
		} else {
			out.add(`<path d="%s" %s/>`, path.String(), style)
			out.line(left+plotWidth+14, ly, left+plotWidth+42, ly, style)
		}
		out.text(left+plotWidth+48, ly+4, "start", "", s.Name)
	}
	out.labelBands(c.Bands, px, top, plotHeight, true)
	return out.write(w)
}
