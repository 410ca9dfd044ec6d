//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// strongSetSize is the number of elements that are added to a set before the clients
// move to the next set.
const strongSetSize = 100

// strongSet returns a grow-only set workload, like Jepsen's set-full: an added element
// must appear in every later read.
func strongSet() Workload {
	var added atomic.Int64 // counts the additions of all clients, and supplies unique elements
	key := func(element int64) string { return fmt.Sprintf("e/%d/", element/strongSetSize) }
	return Workload{
		Name:   "strong-set",
		About:  "a written key appears in every later list, at every node",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if rng.IntN(3) == 0 {
					s.listSet(ctx, id, at, key(max(0, added.Load()-rng.Int64N(strongSetSize))))
					return
				}
				n := added.Add(1) - 1
				element := fmt.Sprintf("%s%d", key(n), n)
				s.recordStrong(ctx, id, at, "add", key(n), element, func(ks client.Strong) (any, error) {
					_, err := ks.Put(ctx, element, nil, nil)
					return nil, err
				})
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			for i := int64(0); i < added.Load(); i += strongSetSize {
				ctx, cancel := context.WithTimeout(ctx, finishTimeout)
				outcome := s.listSet(ctx, -1, s.Nodes[int(i/strongSetSize)%len(s.Nodes)], key(i))
				cancel()
				if outcome != history.OK {
					break // the remaining reads would fail too, each after a long timeout
				}
			}
			return nil
		},
		Check: checkStrongSet,
	}
}

func (s *Site) listSet(ctx context.Context, id int, at Node, key string) history.Outcome {
	return s.recordStrong(ctx, id, at, "list", key, nil, func(ks client.Strong) (any, error) {
		all := []string{}
		for e, err := range ks.List(ctx, key, nil) {
			if err != nil {
				return nil, noEffect{err}
			}
			all = append(all, e.Key)
		}
		return all, nil
	})
}

// checkStrongSet checks that an element appears in every read invoked after its
// addition was acknowledged or after another read returned it.
func checkStrongSet(ops []history.Op) (v check.Verdict) {
	type member struct {
		tried bool
		known int // index of the first completed operation that proves its presence; -1 if none
	}
	type view struct {
		index int
		has   map[string]bool
	}
	sets := make(map[string]map[string]*member)
	views := make(map[string][]view)
	for i := range ops { // in completion order
		o := &ops[i]
		if sets[o.Key] == nil {
			sets[o.Key] = make(map[string]*member)
		}
		of := func(element string) *member {
			m := sets[o.Key][element]
			if m == nil {
				m = &member{known: -1}
				sets[o.Key][element] = m
			}
			return m
		}
		switch {
		case o.Name == "add":
			var element string
			if err := o.Decode(&element, nil); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			m := of(element)
			m.tried = o.Outcome != history.Failed
			if o.Outcome == history.OK && m.known < 0 {
				m.known = i
			}
		case o.Outcome == history.OK:
			var all []string
			if err := o.Decode(nil, &all); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			has := make(map[string]bool, len(all))
			for _, element := range all {
				has[element] = true
				if m := of(element); m.known < 0 {
					m.known = i
				}
			}
			views[o.Key] = append(views[o.Key], view{i, has})
		}
	}
	elements, reads := 0, 0
	for key, set := range sets {
		elements, reads = elements+len(set), reads+len(views[key])
		for element, m := range set {
			if !m.tried {
				if m.known >= 0 {
					v.AddAnomaly("invented", []int{m.known}, "%s was read, but never added", element)
				}
				continue
			}
			if m.known < 0 {
				continue
			}
			missing, last := -1, -1 // indexes into views[key]: the last read that wrongly lacks the element, and the last that has it
			for j, w := range views[key] {
				if w.has[element] {
					last = j
				} else if ops[w.index].Begin > ops[m.known].End {
					missing = j
				}
			}
			switch {
			case missing < 0:
			case last > missing:
				v.AddAnomaly("stale", []int{m.known, views[key][missing].index}, "%s is missing at %s, %v after it was known to exist", element, ops[views[key][missing].index].Node,
					(ops[views[key][missing].index].Begin - ops[m.known].End).Round(time.Microsecond))
			default:
				v.AddAnomaly("lost", []int{m.known, views[key][missing].index}, "%s is missing at %s and from all later reads", element, ops[views[key][missing].index].Node)
			}
		}
	}
	if elements == 0 || reads == 0 {
		v.Inconclusive("too few operations: %d elements, %d reads", elements, reads)
	}
	v.Note("%d elements of %d sets, %d reads", elements, len(sets), reads)
	return v
}
