package bulk

import (
	"bytes"
	"cmp"
	"iter"
	"math"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// A set or map is *large* if it does not fit in one update. Its KeyState holds the elements in a compact
// form, and it is planned and written one slice at a time.

// An element is one element of a set, or one field of a map.
type element struct {
	path      string // as in crdt.Cell
	value     []byte
	expiresMs int64
	turn      turn
}

// A turn says when an element of a missing key is written. The elements of the first slice are divided
// at random between the first and the last write, so no client leaves a key in the state in which an
// interrupted repair does.
type turn uint8

const (
	middleTurn turn = iota
	firstTurn
	lastTurn
)

// minEvidence is how many elements the first and the last turn each need to prove that a repair was interrupted.
const minEvidence = 16

// sliceLimit leaves room in an update for the deletion of another type, and for the deadline.
const sliceLimit = client.MaxUpdateChanges - 2

func elementOf(c *client.Change) element {
	e := element{value: c.Value, expiresMs: millis(c.Expires)}
	if c.Verb == client.VerbSetAdd {
		e.path = c.Path[0]
	} else {
		e.path, _ = crdt.FieldPath(c.Path...) // a listing has only valid paths, and the node rejects others
	}
	return e
}

func comparePaths(a, b element) int { return strings.Compare(a.path, b.path) }

func isCollection(t client.Type) bool { return t == client.TypeSet || t == client.TypeMap }

// sliceLen returns how many of the first elements of a key fit in one update.
func sliceLen(key string, elements []element) int {
	size := 2 * (changeBytes + len(key))
	for i, e := range elements {
		size += changeBytes + len(key) + 1 + len(e.path) + len(e.value)
		if i == sliceLimit || i > 0 && size > client.MaxUpdateBytes {
			return i
		}
	}
	return len(elements)
}

// withElements returns k, which has no elements in k.Changes, with the given ones. It takes them over.
func (k KeyState) withElements(elements []element) KeyState {
	slices.SortStableFunc(elements, comparePaths)
	n := sliceLen(k.Key, elements)
	if n == len(elements) {
		k.Changes = append(k.slice(elements).Changes, k.Changes...)
		return k
	}
	for i := range n {
		elements[i].turn = firstTurn + turn(xxhash.Sum64String(elements[i].path)%2)
	}
	k.large, k.Changes = elements, append(k.slice(elements[:1]).Changes, k.Changes...)
	return k
}

// slice returns the state of k with only the given elements, and without a deadline.
func (k *KeyState) slice(elements []element) *KeyState {
	s := &KeyState{Key: k.Key, Kind: k.Kind, Changes: make([]KeyChange, len(elements), len(elements)+1)}
	for i, e := range elements {
		c := crdt.Cell{Key: k.Key, Kind: kinds[k.Kind], Path: e.path, Value: e.value, Expires: e.expiresMs}
		s.Changes[i].Change = elementChange(&c, true)
	}
	return s
}

// withDeadlineOf adds the deadline of whole, if any, to its slice k.
func (k *KeyState) withDeadlineOf(whole *KeyState) *KeyState {
	k.Changes = append(k.Changes, whole.Changes[countValues(whole.Changes):]...)
	return k
}

// elements returns the elements of k by path, or nil if k is no set or map. They must not be modified.
func (k *KeyState) elements() (all []element) {
	if k.large != nil || !isCollection(k.Kind) {
		return k.large
	}
	for i := range countValues(k.Changes) {
		all = append(all, elementOf(&k.Changes[i].Change))
	}
	slices.SortStableFunc(all, comparePaths)
	return all
}

// largeWithoutExpired is [KeyState.withoutExpired] for a large key.
func (k KeyState) largeWithoutExpired(now time.Time) KeyState {
	expired := func(e element) bool { return e.expiresMs != 0 && e.expiresMs <= now.UnixMilli() }
	live, last := k.large, &k.Changes[len(k.Changes)-1]
	if last.Verb == client.VerbExpire && !last.Expires.After(now) {
		live = nil
	} else if slices.ContainsFunc(live, expired) {
		live = slices.DeleteFunc(slices.Clone(live), expired)
	}
	k.expired = len(k.large) - len(live)
	if len(live) == 0 {
		k.large, k.Changes = nil, nil
	} else {
		k.large, k.Changes = live, k.slice(live[:1]).withDeadlineOf(&k).Changes
	}
	return k
}

// steps yields pairs of a current and a wanted state that are not large. Their plans, executed in order, turn
// have into want.
func steps(have, want *KeyState) iter.Seq2[*KeyState, *KeyState] {
	return func(yield func(have, want *KeyState) bool) {
		if have.large == nil && want.large == nil {
			yield(have, want)
			return
		}
		if have.Kind == want.Kind && len(have.Changes) > 0 && len(want.Changes) > 0 {
			stepsByPath(have, want, yield)
			return
		}
		emptied := have
		if isCollection(have.Kind) {
			for rest := have.elements(); len(rest) > 0; {
				n := sliceLen(have.Key, rest)
				if !yield(have.slice(rest[:n]), new(KeyState)) {
					return
				}
				rest = rest[n:]
			}
			emptied = &KeyState{Key: have.Key, Kind: have.Kind, Unexportable: have.Unexportable}
		}
		if want.large == nil {
			yield(emptied, want)
			return
		}
		for s := range want.slicesByTurn(want.large) {
			if !yield(emptied, s) {
				return
			}
			emptied = new(KeyState)
		}
	}
}

// stepsByPath is like steps for two sets or two maps.
func stepsByPath(have, want *KeyState, yield func(have, want *KeyState) bool) {
	h, w := have.elements(), want.elements()
	sample := []element{slices.MaxFunc(w, compareLifetimes)} // it must outlast the steps if any element does
	mayBeEmptied := !have.sharesLastingElement(want) && !slices.EqualFunc(h, w, sameElement)
	// Remove the nested fields first, because a put of their parent would also remove fields that a later step expects.
	h, nested := splitNested(have.Kind, h, w)
	for len(nested) > 0 {
		n := sliceLen(have.Key, nested)
		if !yield(have.slice(nested[:n]), want.slice(nil)) {
			return
		}
		nested = nested[n:]
	}
	for len(h)+len(w) > 0 {
		nh, nw := sliceLen(have.Key, h), sliceLen(want.Key, w)
		if nh < len(h) { // both slices must end before the same path
			nw = sort.Search(nw, func(i int) bool { return w[i].path >= h[nh].path })
		}
		if nw < len(w) {
			nh = sort.Search(nh, func(i int) bool { return h[i].path >= w[nw].path })
		}
		if !yield(have.slice(h[:nh]), want.slice(w[:nw])) {
			return
		}
		h, w = h[nh:], w[nw:]
	}
	current := have.slice(sample)
	// A key that may have been empty needs its deadline again.
	if permanent := countValues(want.Changes) == len(want.Changes); !mayBeEmptied || permanent {
		current.withDeadlineOf(have)
	}
	yield(current, want.slice(sample).withDeadlineOf(want))
}

// splitNested separates the fields of have that are beneath a field of want from the other elements.
func splitNested(kind client.Type, have, want []element) (others, nested []element) {
	if kind != client.TypeMap {
		return have, nil
	}
	for _, e := range have {
		if i, found := slices.BinarySearchFunc(want, e, comparePaths); !found && i > 0 && strings.HasPrefix(e.path, want[i-1].path) {
			nested = append(nested, e)
		} else {
			others = append(others, e)
		}
	}
	return others, nested
}

// lastingTTL is much longer than the repair of one key takes.
const lastingTTL = time.Hour

// sharesLastingElement reports whether k and other are of one type, and k has an element that outlasts
// lastingTTL at a path that other has too.
func (k *KeyState) sharesLastingElement(other *KeyState) bool {
	others, untilMs := other.elements(), time.Now().Add(lastingTTL).UnixMilli()
	return k.Kind == other.Kind && slices.ContainsFunc(k.elements(), func(e element) bool {
		return (e.expiresMs == 0 || e.expiresMs > untilMs) && contains(others, e)
	})
}

func compareLifetimes(a, b element) int {
	return cmp.Compare(cmp.Or(a.expiresMs, math.MaxInt64), cmp.Or(b.expiresMs, math.MaxInt64))
}

func sameElement(a, b element) bool {
	return a.path == b.path && a.expiresMs == b.expiresMs && bytes.Equal(a.value, b.value)
}

func contains(sorted []element, e element) bool {
	_, found := slices.BinarySearchFunc(sorted, e, comparePaths)
	return found
}

// slicesByTurn yields the slices in which the given elements of k are added. The last has the deadline.
func (k *KeyState) slicesByTurn(elements []element) iter.Seq[*KeyState] {
	return func(yield func(*KeyState) bool) {
		var first, last []element
		for ; len(elements) > 0 && elements[0].turn != middleTurn; elements = elements[1:] {
			if elements[0].turn == firstTurn {
				first = append(first, elements[0])
			} else {
				last = append(last, elements[0])
			}
		}
		var all [][]element
		for ; len(elements) > 0; elements = elements[len(all[len(all)-1]):] {
			all = append(all, elements[:sliceLen(k.Key, elements)])
		}
		all = slices.DeleteFunc(slices.Concat([][]element{first}, all, [][]element{last}), func(s []element) bool { return len(s) == 0 })
		for i, part := range all {
			s := k.slice(part)
			if i == len(all)-1 {
				s.withDeadlineOf(k)
			}
			if !yield(s) {
				return
			}
		}
	}
}

// unfinished returns the elements of want that have lacks, if an interrupted repair may have left have. certain
// is false if the first slice has too few elements to prove that, or clients have changed many of them since.
func unfinished(have, want *KeyState) (missing []element, certain bool) {
	if want.large == nil || have.Kind != want.Kind {
		return nil, false
	}
	present := have.elements()
	var total, found [lastTurn + 1]int
	for _, e := range want.large {
		total[e.turn]++
		if contains(present, e) {
			found[e.turn]++
		} else if e.turn != firstTurn { // a client has removed such an element
			missing = append(missing, e)
		}
	}
	if found[lastTurn] > total[lastTurn]/2 || found[firstTurn]+found[middleTurn] == 0 {
		return nil, false
	}
	evidence, mismatches := min(total[firstTurn], total[lastTurn]), total[firstTurn]-found[firstTurn]+found[lastTurn]
	return missing, evidence >= minEvidence && mismatches <= evidence/8
}

// hasElementsOf reports whether k has an element at each path at which want has one.
func (k *KeyState) hasElementsOf(want *KeyState) bool {
	present := k.elements()
	return !slices.ContainsFunc(want.elements(), func(e element) bool { return !contains(present, e) })
}

// IsPartOf reports whether k is certainly what an interrupted repair has left of the large key want.
func (k *KeyState) IsPartOf(want *KeyState) bool {
	_, certain := unfinished(k, want)
	return certain
}
