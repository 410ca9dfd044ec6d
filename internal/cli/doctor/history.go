package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/format/display"
)

// A Reach says how far back the changes of a keyspace can be undone, at the best responding node.
type Reach struct {
	Keyspace string `json:"keyspace"`
	Node     string `json:"node"`
	Seconds  int64  `json:"reach_seconds"`
	Whole    bool   `json:"since_creation"`
	Evicted  bool   `json:"size_limited"`
	Gaps     int    `json:"gaps"`
}

// Reaches returns the reach of each keyspace that has a history, sorted by keyspace.
func (e *Survey) Reaches() []Reach {
	best := make(map[string]Reach)
	for _, n := range e.responding() {
		d := n.NodeStatus.Diagnosis
		if d == nil {
			continue
		}
		for _, h := range d.History {
			r := Reach{h.Keyspace, n.Name, int64(d.Time.Sub(h.Since).Seconds()), h.Whole, h.Evicted, h.Gaps}
			if old, ok := best[r.Keyspace]; !ok || r.betterThan(old) {
				best[r.Keyspace] = r
			}
		}
	}
	all := slices.AppendSeq([]Reach{}, maps.Values(best))
	slices.SortFunc(all, func(a, b Reach) int { return strings.Compare(a.Keyspace, b.Keyspace) })
	return all
}

// betterThan prefers a history without gaps, and then the longer one.
func (r Reach) betterThan(other Reach) bool {
	if r.Whole != other.Whole && r.Gaps == other.Gaps {
		return r.Whole
	}
	return cmp.Or(cmp.Compare(min(other.Gaps, 1), min(r.Gaps, 1)), cmp.Compare(r.Seconds, other.Seconds)) > 0
}

// DescribeReach summarizes reaches by the shortest one. It returns "" if there are none.
func DescribeReach(all []Reach) string {
	if len(all) == 0 {
		return ""
	}
	text := "back to the creation of each keyspace that has a history"
	if limited := slices.DeleteFunc(slices.Clone(all), func(r Reach) bool { return r.Whole }); len(limited) > 0 {
		r := slices.MinFunc(limited, func(a, b Reach) int { return cmp.Compare(a.Seconds, b.Seconds) })
		if text = fmt.Sprintf("%s back in keyspace %s, the shortest", time.Duration(r.Seconds)*time.Second, r.Keyspace); r.Evicted {
			text += ", because the history of " + r.Node + " is at its size limit"
		}
	}
	if gaps := slices.DeleteFunc(slices.Clone(all), func(r Reach) bool { return r.Gaps == 0 }); len(gaps) > 0 {
		text += fmt.Sprintf("; gaps in %s ('meshkv keyspace info %s' lists them)", display.Plural(len(gaps), "keyspace"), gaps[0].Keyspace)
	}
	return text
}
