package revert

import (
	"iter"
	"slices"

	"github.com/meshkv/meshkv/crdt"
)

// assumedRenewals describes the oldest changes of a run, which an outline has taken for renewals. It
// sees only the dots of added elements, so it cannot tell a repeated add from a changed field.
type assumedRenewals struct {
	newestMs  int64     // the time of the newest change that rewrites elements, or 0
	deadlines []renewal // set by older changes
}

type renewal struct{ atMs, deadline int64 }

func (a *assumedRenewals) note(ch change, deadline int64) {
	if a.newestMs != 0 && deadline != 0 {
		a.deadlines = append(a.deadlines, renewal{ch.atMs, deadline})
	}
	if ch.rewrites && a.newestMs == 0 {
		a.newestMs = ch.atMs
	}
}

// checkRewrites corrects u.changed and u.renewed if a change that was assumed to rewrite elements has changed one.
func (u *unit) checkRewrites(elements iter.Seq[Element]) {
	if u.assumed.newestMs == 0 || !slices.ContainsFunc(u.before(), setsDeadline) {
		return
	}
	oldestMs := u.assumed.newestMs + 1
	for e := range elements {
		s := newUnit(e.Live, true).state
		for step := range e.Steps {
			ch := s.resolve(step)
			s.back(ch)
			if _, ok := ch.renewal(true); !ok && ch.choice == Selected && ch.atMs >= u.thenMs {
				oldestMs = min(oldestMs, ch.atMs)
			}
		}
	}
	if oldestMs > u.assumed.newestMs {
		return
	}
	u.renewed, u.changed = 0, true
	for _, r := range u.assumed.deadlines {
		if r.atMs < oldestMs {
			u.renewed = max(u.renewed, r.deadline)
		}
	}
}

func countElements(cells []*crdt.Cell) (n int) {
	for _, c := range cells {
		if isElement(c) {
			n++
		}
	}
	return n
}
