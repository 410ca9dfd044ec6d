package bulk

import (
	"context"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// An eventual keyspace that serves a Consul prefix keeps the flags of all keys in one map. A repair
// must not treat that map as a key of its own, or else it would change the flags of the keys that
// it leaves alone. With Target.Flagged, the flags are part of each key, as in a strong keyspace.

// WithFlags yields keys with their flags from the map, and without the map itself.
func WithFlags(keys iter.Seq2[KeyState, error], flags consulmount.Flags) iter.Seq2[KeyState, error] {
	return func(yield func(KeyState, error) bool) {
		for k, err := range keys {
			if k.Key == consulmount.FlagsKey && err == nil {
				continue
			}
			if k.Kind == client.TypeRegister && len(k.Changes) > 0 && k.Changes[0].Flags == 0 {
				k.Changes[0].Flags = flags.Of(k.Key, k.Changes[0].Value)
			}
			if !yield(k, err) {
				return
			}
		}
	}
}

// withFlags applies WithFlags to the current keys of t, if t is flagged.
func (t *Target) withFlags(ctx context.Context, keys iter.Seq2[KeyState, error]) iter.Seq2[KeyState, error] {
	if !t.Flagged {
		return keys
	}
	return func(yield func(KeyState, error) bool) {
		flags, err := consulmount.ReadAllFlags(ctx, t.Keyspace)
		if err != nil {
			yield(KeyState{}, err)
			return
		}
		t.flags = flags
		WithFlags(keys, flags)(yield)
	}
}

// appendFlags adds the change that stores the flags of want, if t is flagged and its map differs.
func (t *Target) appendFlags(changes []client.Change, key string, want *KeyState) []client.Change {
	if !t.Flagged {
		return changes
	}
	set := consulmount.SetFlags(key, nil, 0)
	if len(want.Changes) > 0 && want.Kind == client.TypeRegister {
		set = consulmount.SetFlags(key, want.Changes[0].Value, want.Changes[0].Flags)
	}
	if set.Verb == client.VerbMapRemove && t.flags[set.Path[0]] == "" {
		return changes
	}
	return append(changes, set)
}

// isFlags reports whether appendFlags has added c.
func (t *Target) isFlags(c client.Change) bool { return t.Flagged && c.Key == consulmount.FlagsKey }
