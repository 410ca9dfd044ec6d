package plot

import (
	"fmt"
	"io"
	"strings"
)

// A themeColor is a color with variants for the light and dark themes.
type themeColor struct{ light, dark string }

// palette holds the colors of series. They are colorblind-safe (Okabe and Ito 2008);
// the dark theme uses lighter shades of the same hues.
var palette = []themeColor{
	{"#0072b2", "#56a8e0"}, {"#d55e00", "#f08a4b"}, {"#009e73", "#35c79c"}, {"#cc79a7", "#dd9cc0"}, {"#e69f00", "#f2bd4a"},
	{"#56b4e9", "#9ad4f5"}, {"#7f7f7f", "#a8a8a8"}, {"#000000", "#f2f2f2"}, {"#8c6d31", "#c4a463"},
}

// elementClasses lists the CSS classes of everything except series, each with the
// property that it sets and its color.
var elementClasses = []struct {
	class, property string
	themeColor
}{
	{"paper", "fill", themeColor{"#ffffff", "#16181c"}},
	{"ink", "fill", themeColor{"#1a1a1a", "#e8e8e8"}},
	{"soft", "fill", themeColor{"#555555", "#b0b0b0"}},
	{"grid", "stroke", themeColor{"#dddddd", "#3a3d44"}},
	{"minor", "stroke", themeColor{"#f2f2f2", "#24272d"}},
	{"frame", "stroke", themeColor{"#444444", "#9a9a9a"}},
	{"range", "stroke", themeColor{"#bbbbbb", "#5a5d64"}},
	{"band", "fill", themeColor{"#b8b0a0", "#6a6458"}},
}

// styles returns the style sheet. Class fN fills with palette color N, and class sN
// strokes with it.
func styles() string {
	var light, dark strings.Builder
	rule := func(class, property string, t themeColor) {
		fmt.Fprintf(&light, ".%s{%s:%s}", class, property, t.light)
		fmt.Fprintf(&dark, ".%s{%s:%s}", class, property, t.dark)
	}
	for _, p := range elementClasses {
		rule(p.class, p.property, p.themeColor)
	}
	for i, t := range palette {
		rule(fmt.Sprintf("f%d", i), "fill", t)
		rule(fmt.Sprintf("s%d", i), "stroke", t)
	}
	return light.String() + "@media (prefers-color-scheme:dark){" + dark.String() + "}"
}

func fill(color int) string   { return fmt.Sprintf(`class="f%d"`, color%len(palette)) }
func stroke(color int) string { return fmt.Sprintf(`class="s%d" fill="none"`, color%len(palette)) }

const (
	gridStyle  = `class="grid" stroke-width="1"`
	minorStyle = `class="minor" stroke-width="1"`
	frameStyle = `class="frame" fill="none"`
)

// A canvas accumulates the elements of an SVG image.
type canvas struct{ strings.Builder }

var escaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

func (c *canvas) add(format string, args ...any) { fmt.Fprintf(&c.Builder, format+"\n", args...) }

func (c *canvas) line(x1, y1, x2, y2 float64, style string) {
	c.add(`<line x1="%.1f" y1="%.1f" x2="%.1f" y2="%.1f" %s/>`, x1, y1, x2, y2, style)
}

// text draws s, with the default text color unless style specifies a class.
func (c *canvas) text(x, y float64, anchor, style, s string) {
	if !strings.Contains(style, "class=") {
		style += ` class="ink"`
	}
	c.add(`<text x="%.1f" y="%.1f" text-anchor="%s" %s>%s</text>`, x, y, anchor, style, escaper.Replace(s))
}

func (c *canvas) head(w, h int, title, note string) {
	c.add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" viewBox="0 0 %d %d" font-family="Helvetica, Arial, sans-serif" font-size="12">`, w, h, w, h)
	c.add(`<style>%s</style>`, styles())
	c.add(`<rect width="%d" height="%d" class="paper"/>`, w, h)
	c.text(16, 26, "start", `font-size="16" font-weight="bold"`, title)
	c.text(16, 45, "start", `class="soft"`, note)
}

func (c *canvas) write(w io.Writer) error {
	c.add("</svg>")
	_, err := io.WriteString(w, c.String())
	return err
}
