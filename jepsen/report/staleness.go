package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/plot"
	"github.com/meshkv/meshkv/jepsen/history"
)

// minStalenessSamples is the least number of writes for which staleness is plotted.
const minStalenessSamples = 20

// staleness plots the time from the completion of a write until it is read at the last
// node. It returns nil if the history has too few suitable reads.
func (r *Run) staleness() *plot.Chart {
	seen, unseen := propagation(r.Ops)
	if len(seen) < max(minStalenessSamples, unseen) {
		return nil // a small sample is biased toward writes that spread before they were overwritten
	}
	return &plot.Chart{
		Title: r.Title + ": time until a write is visible on all nodes",
		Note:  fmt.Sprintf("From its completion until the last node first returns it or a later value. %d writes; %d more were not read at every node.", len(seen), unseen),
		X:     axis(r.span()), Y: plot.Axis{Label: "time since the write", Log: true, Format: plot.Seconds},
		Series: newBins(r.span()).quantiles(seen), Bands: r.bands(),
	}
}

// A put is a write of a value that no other operation wrote to the same key.
type put struct {
	value      string
	begin, end time.Duration
	seen       map[string]time.Duration // by node: completion time of the first read that observed the write
}

// propagation returns a sample for each write that was observed by all nodes that read
// its key, and the number of other writes.
//
// It works with any workload. A write is a successful operation whose argument is a
// single value that is unique for its key. A read is any other successful operation
// whose result is a value or a list of values.
func propagation(ops []history.Op) (seen []sample, unseen int) {
	type key struct {
		writes  []*put
		by      map[string]*put
		reads   []history.Op
		readers map[string]bool
	}
	keys := map[string]*key{}
	for _, o := range ops {
		if o.Outcome != history.OK || o.Key == "" || o.Client < 0 {
			continue // the final reads say nothing about propagation time
		}
		k := keys[o.Key]
		if k == nil {
			k = &key{by: map[string]*put{}, readers: map[string]bool{}}
			keys[o.Key] = k
		}
		value, one := scalar(field(o.In, "value"))
		if !one {
			if len(o.Out) > 0 {
				k.reads = append(k.reads, o)
				k.readers[o.Node] = true
			}
			continue
		}
		if _, again := k.by[value]; again {
			k.by[value] = nil // a read of this value could have observed either write
			continue
		}
		k.by[value] = &put{value: value, begin: o.Begin, end: o.End, seen: map[string]time.Duration{}}
	}
	for _, k := range keys {
		if len(k.readers) < 2 {
			continue
		}
		for _, w := range k.by {
			if w != nil {
				k.writes = append(k.writes, w)
			}
		}
		slices.SortFunc(k.writes, func(a, b *put) int { return cmp.Or(cmp.Compare(a.end, b.end), cmp.Compare(a.begin, b.begin)) })
		slices.SortFunc(k.reads, func(a, b history.Op) int { return cmp.Or(cmp.Compare(a.End, b.End), cmp.Compare(a.Index, b.Index)) })
		passed := map[string]int{} // by node: number of leading k.writes that it has seen superseded
		for _, o := range k.reads {
			values, list := resultValues(o.Out)
			for _, v := range values {
				w := k.by[v]
				if w == nil {
					continue
				}
				w.see(o)
				for i := passed[o.Node]; !list && i < len(k.writes) && k.writes[i].end < w.begin; i++ {
					k.writes[i].see(o)
					passed[o.Node] = i + 1
				}
			}
		}
		for _, w := range k.writes {
			if len(w.seen) < len(k.readers) {
				unseen++
				continue
			}
			last := time.Duration(0)
			for _, at := range w.seen {
				last = max(last, at)
			}
			seen = append(seen, sample{w.end, max(last-w.end, 0)})
		}
	}
	return seen, unseen
}

func (w *put) see(o history.Op) {
	if _, before := w.seen[o.Node]; !before {
		w.seen[o.Node] = o.End
	}
}

// scalar returns text and true if text is a JSON string or number.
func scalar(text json.RawMessage) (value string, one bool) {
	if len(text) == 0 || (text[0] != '"' && text[0] != '-' && (text[0] < '0' || text[0] > '9')) {
		return "", false
	}
	return string(text), true
}

// field returns the named field of a JSON object, or text itself if it is not an
// object.
func field(text json.RawMessage, name string) json.RawMessage {
	if len(text) == 0 || text[0] != '{' {
		return text
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(text, &fields) != nil {
		return nil
	}
	return fields[name]
}

// resultValues returns the values in a read's result, and whether they form a list,
// whose order says nothing about which is newest.
func resultValues(text json.RawMessage) (values []string, list bool) {
	if v, one := scalar(field(text, "value")); one {
		return []string{v}, false
	}
	var all []json.RawMessage
	if json.Unmarshal(field(text, "values"), &all) != nil {
		return nil, false // results of any other form are ignored
	}
	for _, one := range all {
		if v, ok := scalar(one); ok {
			values = append(values, v)
		}
	}
	return values, true
}
