package plot

// A Band is a shaded interval of the x axis that marks an event, such as a fault.
type Band struct {
	From, To float64
	Name     string // label, drawn inside the band if it fits
	Text     string // tooltip
}

const (
	charWidth  = 6.2 // maximum width of a character in a band's label, in pixels
	lineHeight = 13  // height of a line of text, in pixels
)

// shadeBands draws the background rectangles of bands, with top edge y and height h. px
// maps x values to pixels.
func (c *canvas) shadeBands(all []Band, px func(float64) float64, y, h float64) {
	for _, b := range all {
		c.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="%.1f" class="band" fill-opacity="0.28"/>`, px(b.From), y, max(px(b.To)-px(b.From), 1), h)
	}
}

// labelBands adds a tooltip to every band and, if withLabels is set, draws its name. A
// name is rotated if the band is too narrow, and omitted if it still does not fit.
func (c *canvas) labelBands(all []Band, px func(float64) float64, y, h float64, withLabels bool) {
	free := 0.0 // right edge of the last labeled band; bands may overlap
	for _, b := range all {
		from, to := px(b.From), px(b.To)
		w := max(to-from, 1)
		textWidth := charWidth * float64(len(b.Name))
		switch {
		case !withLabels || from < free:
		case textWidth+6 <= w:
			c.text(from+w/2, y+lineHeight, "middle", `class="soft" font-size="11"`, b.Name)
			free = to
		case w >= lineHeight && textWidth+8 <= h:
			c.add(`<text transform="translate(%.1f %.1f) rotate(-90)" text-anchor="end" class="soft" font-size="11">%s</text>`, from+w/2+4, y+5, escaper.Replace(b.Name))
			free = to
		}
		c.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="%.1f" fill-opacity="0"><title>%s</title></rect>`, from, y, w, h, escaper.Replace(b.Text))
	}
}
