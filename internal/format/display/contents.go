package display

import (
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// Contents describes the value of a key, given the changes that would recreate the key. It
// shortens long values, and escapes control characters.
func Contents(changes []client.Change) string {
	var parts []string
	for _, c := range changes {
		switch c.Verb {
		case client.VerbPut, client.VerbLogAppend:
			parts = append(parts, Shorten(c.Value))
		case client.VerbSetAdd:
			parts = append(parts, Printable(c.Path[0]))
		case client.VerbMapPut:
			parts = append(parts, Printable(strings.Join(c.Path, "."))+"="+Shorten(c.Value))
		case client.VerbCounterAdd, client.VerbBoundedCreate:
			parts = append(parts, strconv.FormatInt(c.N, 10))
		case client.VerbFlagEnable, client.VerbInverseFlagEnable:
			parts = append(parts, "enabled")
		case client.VerbFlagDisable, client.VerbInverseFlagDisable:
			parts = append(parts, "disabled")
		}
	}
	return strings.Join(parts, ", ")
}

// PastSource says whose history p comes from, and warns of delayed writes.
func PastSource(p client.Past) string {
	text := "history of node " + p.Node + " back to " + Timestamp(p.At)
	if p.Late > 0 {
		text += "; " + Plural(p.Late, "change") + " that reached it later may have been made before that time"
	}
	return text
}

// minClockSkew is the least difference between two clocks that ClockSkew reports.
const minClockSkew = time.Second

// ClockSkew returns a warning if when is a timestamp that names no node, and the local clock differs from that of the
// node that has answered with p. Otherwise it returns "". sent and received are the local times of the request and of p.
func ClockSkew(when client.Moment, p client.Past, sent, received time.Time) string {
	if when.At.IsZero() || when.Node != "" {
		return ""
	}
	skew, direction := p.Now.Sub(received), "ahead of"
	if skew < 0 {
		skew, direction = sent.Sub(p.Now), "behind"
	}
	if skew < minClockSkew {
		return ""
	}
	return "warning: the clock of node " + Printable(p.Node) + " is " + Age(skew) + " " + direction +
		" this machine's, and timestamps refer to that node's clock; if your timestamp comes from another clock, use a duration such as 10m"
}

// Gap describes a period whose changes may be missing from a history.
func Gap(g client.PastGap) string {
	period := "before " + Timestamp(g.To)
	if !g.From.IsZero() {
		period = "from " + Timestamp(g.From) + " to " + Timestamp(g.To)
	}
	return period + " (" + Printable(g.Reason) + ")"
}

// PastValue describes the value before or after a change, in one short line.
func PastValue(v *client.PastValue) string {
	switch {
	case v == nil:
		return "(none)"
	case v.Type != client.TypeRegister:
		return v.Type.String() + " " + Shorten(v.Value)
	}
	return Shorten(v.Value)
}

// PastDiff returns the [Diff] of a change from one plain value to another, and otherwise nil.
func PastDiff(c client.PastChange) []string {
	plain := func(v *client.PastValue) bool { return v != nil && v.Type == client.TypeRegister }
	if !plain(c.Old) || !plain(c.New) {
		return nil
	}
	return Diff(c.Old.Value, c.New.Value)
}
