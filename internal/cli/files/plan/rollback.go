package plan

import (
	"cmp"
	"slices"
)

// maxSpans limits Push.Undone. The oldest spans are dropped first.
const maxSpans = 32

// A Span covers the pushes that a rollback has undone: those strictly between two times.
type Span struct {
	AfterMs  int64 `json:"after_ms"`  // of the push whose files the rollback has
	BeforeMs int64 `json:"before_ms"` // of the rollback
}

// Spans is a list of undone pushes, newest first.
type Spans []Span

// Cover reports whether the push with the given time is undone.
func (s Spans) Cover(timeMs int64) bool {
	return slices.ContainsFunc(s, func(span Span) bool { return span.AfterMs < timeMs && timeMs < span.BeforeMs })
}

// UpTo returns the pushes that are not newer than p.
func (h History) UpTo(p Push) History {
	return slices.DeleteFunc(slices.Clone(h), func(q Push) bool { return q.Compare(p) > 0 })
}

// LastWith returns the newest complete push with the given [Push.Contents].
func (h History) LastWith(contents string) (Push, bool) {
	return h.first(func(p Push) bool { return p.State == Complete && p.Contents() == contents })
}

// Undone returns the pushes that no longer count after p, which need not be complete. It merges the lists back
// to the last rollback, because a pusher may run version 0.5, or may not have seen that rollback.
func (h History) Undone(p Push) (spans Spans) {
	for _, q := range Merge(h.UpTo(p), []Push{p}) {
		if q.State != Complete && q.ID != p.ID || spans.Cover(q.TimeMs) {
			continue
		}
		spans = append(spans, q.Undone...)
		if q.RestoresMs != 0 { // its list replaces the earlier ones, because it may undo a rollback
			spans = append(spans, Span{q.RestoresMs, q.TimeMs})
			break
		}
	}
	slices.SortFunc(spans, func(a, b Span) int {
		return cmp.Or(cmp.Compare(b.BeforeMs, a.BeforeMs), cmp.Compare(b.AfterMs, a.AfterMs))
	})
	spans = slices.Compact(spans)
	return spans[:min(len(spans), maxSpans)]
}
