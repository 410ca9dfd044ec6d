package bulk

import (
	"maps"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// CanTakeAdditions reports whether [KeyState.WithAdditions] applies: k and to must be sets or maps
// of one type, and from must have that type too, or be missing.
func (k *KeyState) CanTakeAdditions(from, to *KeyState) bool {
	sameType := func(s *KeyState) bool { return len(s.Changes) > 0 && s.Kind == k.Kind }
	return isCollection(k.Kind) && managed.ClassifyEventual(k.Key) == managed.Plain &&
		sameType(k) && sameType(to) && (sameType(from) || len(from.Changes) == 0)
}

// WithAdditions returns k with each element that was added or overwritten between the states from and to, unless k
// has changed that element too. It removes nothing, because a client may have added the element to k again, and it keeps
// the deadline of k. complete reports whether the result has all changes between from and to.
func (k *KeyState) WithAdditions(from, to *KeyState) (merged KeyState, complete bool) {
	current, before, after := byPath(k.elements()), byPath(from.elements()), byPath(to.elements())
	complete = to.deadline() == from.deadline() || to.deadline() == k.deadline()
	listed := k.elements()
	for path, e := range after {
		switch was, is := before[path], current[path]; {
		case sameElement(was, e), sameElement(is, e):
		case sameElement(is, was) && !(k.Kind == client.TypeMap && hasParentOrChild(listed, e)):
			current[path] = e
		default:
			complete = false
		}
	}
	for path := range before {
		if _, kept := after[path]; !kept && contains(listed, before[path]) {
			complete = false
		}
	}
	elements := slices.Collect(maps.Values(current))
	for i := range elements {
		elements[i].turn = middleTurn // withElements assigns the turns again
	}
	deadline := KeyState{Key: k.Key, Kind: k.Kind}
	return deadline.withDeadlineOf(k).withElements(elements), complete
}

func byPath(elements []element) map[string]element {
	m := make(map[string]element, len(elements))
	for _, e := range elements {
		m[e.path] = e
	}
	return m
}

// hasParentOrChild reports whether one of the sorted fields of a map is above or beneath e.
func hasParentOrChild(sorted []element, e element) bool {
	i, found := slices.BinarySearchFunc(sorted, e, comparePaths)
	return !found && (i > 0 && strings.HasPrefix(e.path, sorted[i-1].path) || i < len(sorted) && strings.HasPrefix(sorted[i].path, e.path))
}

// deadline returns the expiry of a set or map in Unix milliseconds, or 0.
func (k *KeyState) deadline() int64 {
	if n := countValues(k.Changes); n < len(k.Changes) {
		return millis(k.Changes[n].Expires)
	}
	return 0
}
