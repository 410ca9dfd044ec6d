// Package fingerprint hashes the contents that an update of an eventual keyspace would replace.
//
// A repair computes the fingerprint from its listing, and the node from its current cells. If the two
// differ, another client has written since the listing; see client.Call.IfFingerprint.
package fingerprint

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// Of returns the fingerprint for an update, in which the changes of one key must be adjacent. It is never 0.
// contents returns the changes that would recreate a key, as client.Contents does. It may omit the
// elements of a set or map that the update does not replace.
func Of(update []client.Change, contents func(key string) []client.Change) uint64 {
	// Consul's flags belong to the other keys of the update.
	update = slices.DeleteFunc(slices.Clone(update), func(c client.Change) bool { return c.Key == managed.ConsulFlagsKey })
	var sum uint64
	for len(update) > 0 {
		n := 1
		for n < len(update) && update[n].Key == update[0].Key {
			n++
		}
		sum += ofScope(scopeOf(update[:n]), contents(update[0].Key))
		update = update[n:]
	}
	return sum | 1
}

// OfKey returns the fingerprint for an update that replaces one whole key, which has the given contents.
func OfKey(contents []client.Change) uint64 {
	return ofScope(scope{whole: true}, contents) | 1
}

// ofScope hashes the contents that are within s. Only the order of a log's entries matters.
func ofScope(s scope, contents []client.Change) (sum uint64) {
	for i, c := range contents {
		if !s.includes(&c) {
			continue
		}
		if c.Verb != client.VerbLogAppend {
			i = 0
		}
		h := xxhash.New()
		fmt.Fprintf(h, "%q %d %d %q %d %d %t %d ", c.Key, c.Verb, i, c.Path, c.N, c.Bound, c.Ephemeral, c.Expires.UnixMilli())
		h.Write(c.Value)
		sum += h.Sum64()
	}
	return sum
}

// A scope is the part of a key that an update replaces.
type scope struct {
	whole, deadline bool
	set, fields     bool            // the update changes elements of that type
	paths, parents  map[string]bool // of those elements, by pathID
}

func scopeOf(changes []client.Change) scope {
	s := scope{paths: make(map[string]bool), parents: make(map[string]bool)}
	for _, c := range changes {
		switch c.Verb {
		case client.VerbExpire, client.VerbPersist:
			s.deadline = true
			continue
		case client.VerbSetAdd, client.VerbSetRemove:
			s.set = true
		case client.VerbMapPut, client.VerbMapRemove:
			s.fields = true
		default:
			return scope{whole: true}
		}
		s.paths[pathID(c.Path)] = true
		for n := range c.Path {
			s.parents[pathID(c.Path[:n])] = true
		}
	}
	return s
}

// includes reports whether c, which is one change of a key's contents, is within s.
func (s scope) includes(c *client.Change) bool {
	switch {
	case s.whole:
		return true
	case c.Verb == client.VerbExpire:
		return s.deadline
	case c.Verb == client.VerbSetAdd && !s.fields, c.Verb == client.VerbMapPut && !s.set:
		return s.overlaps(c.Path)
	}
	return true
}

// overlaps reports whether the update changes the element at path, one of its parents, or one of its children.
func (s scope) overlaps(path []string) bool {
	for n := range path {
		if s.paths[pathID(path[:n+1])] {
			return true
		}
	}
	return s.parents[pathID(path)]
}

func pathID(path []string) (id string) {
	for _, field := range path {
		id += strconv.Itoa(len(field)) + ":" + field
	}
	return id
}
