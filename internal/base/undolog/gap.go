package undolog

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/coldsort"
)

// A Gap is an interval whose changes may be missing from a log. It excludes FromMs and includes
// ToMs, which are Unix milliseconds.
type Gap struct {
	FromMs, ToMs int64 // FromMs is 0 for the time before the start of the log
	Reason       string
}

// String describes g as a sentence.
func (g Gap) String() string {
	if g.FromMs == 0 {
		return fmt.Sprintf("the history starts at %s, when %s", formatTime(g.ToMs), g.Reason)
	}
	return fmt.Sprintf("the history has a gap from %s to %s, because %s", formatTime(g.FromMs), formatTime(g.ToMs), g.Reason)
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano) }

const (
	maxGaps = 64
	// joinMs is the distance below which two gaps with the same reason count as one.
	joinMs = 2000
)

// addGap adds g to gaps, which are sorted by their start. Beyond maxGaps, it joins the two oldest.
func addGap(gaps []Gap, g Gap) []Gap {
	for i := range slices.Backward(gaps) {
		if old := &gaps[i]; old.Reason == g.Reason && old.FromMs <= g.FromMs && g.FromMs <= old.ToMs+joinMs {
			old.ToMs = max(old.ToMs, g.ToMs)
			return gaps
		}
	}
	gaps = append(gaps, g)
	coldsort.SortStableFunc(gaps, func(a, b Gap) int { return cmp.Compare(a.FromMs, b.FromMs) })
	if len(gaps) > maxGaps {
		gaps[1].FromMs, gaps[1].ToMs = gaps[0].FromMs, max(gaps[0].ToMs, gaps[1].ToMs)
		gaps = gaps[1:]
	}
	return gaps
}
