package consulroute

import (
	"iter"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/model/managed"
)

// This file translates between the two forms of Consul's keys. It performs no I/O of its own.

// Keys yields keys in byte order. It can be iterated repeatedly.
type Keys = iter.Seq2[bulk.KeyState, error]

// filter yields the keys for which keep returns true.
func filter(keys Keys, keep func(k *bulk.KeyState) bool) Keys {
	return func(yield func(bulk.KeyState, error) bool) {
		for k, err := range keys {
			if (err != nil || keep(&k)) && !yield(k, err) {
				return
			}
		}
	}
}

// HasPrefix reports whether any of the keys has the prefix.
func HasPrefix(keys Keys, prefix string) (bool, error) {
	for k, err := range filter(keys, func(k *bulk.KeyState) bool { return k.Key >= prefix }) {
		return err == nil && strings.HasPrefix(k.Key, prefix), err
	}
	return false, nil
}

// union yields the keys of both sequences. If both have a key, it yields that of winner.
func union(winner, other Keys) Keys {
	return func(yield func(bulk.KeyState, error) bool) {
		for both, err := range bulk.Join(winner, other, func(k *bulk.KeyState) string { return k.Key }) {
			var k bulk.KeyState
			switch {
			case both[0] != nil:
				k = *both[0]
			case both[1] != nil:
				k = *both[1]
			}
			if !yield(k, err) {
				return
			}
		}
	}
}

// withoutUnsaved yields the keys of have, except for the Consul keys under the prefixes that saved lacks.
func withoutUnsaved(have, saved Keys, prefixes []string) Keys {
	return func(yield func(bulk.KeyState, error) bool) {
		for both, err := range bulk.Join(have, saved, func(k *bulk.KeyState) string { return k.Key }) {
			switch k := both[0]; {
			case err != nil:
				yield(bulk.KeyState{}, err)
				return
			case k == nil, both[1] == nil && isConsulKey(k) && isUnder(k.Key, prefixes):
			case !yield(*k, nil):
				return
			}
		}
	}
}

// isUnder reports whether key has one of the prefixes.
func isUnder(key string, prefixes []string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// isConsulKey reports whether Consul's clients see a key of a mounted keyspace.
func isConsulKey(k *bulk.KeyState) bool {
	return k.Kind == client.TypeRegister && (k.Key == consulmount.FolderKey || !strings.HasPrefix(k.Key, consulmount.Reserved))
}

// renamed returns a plain value under another name, with its flags and its expiry.
func renamed(k *bulk.KeyState, name string) bulk.KeyState {
	out := bulk.KeyState{Key: name, Kind: client.TypeRegister}
	for _, c := range k.Changes {
		put := client.Change{Verb: client.VerbPut, Key: name, Value: c.Value, Expires: c.Expires}
		out.Changes = append(out.Changes, bulk.KeyChange{Change: put, Flags: c.Flags})
	}
	return out
}

// withSavedFlags yields the saved keys of an eventual keyspace, each with its flags.
func withSavedFlags(keys Keys) Keys {
	return func(yield func(bulk.KeyState, error) bool) {
		flags := make(consulmount.Flags)
		for k, err := range keys {
			if err != nil {
				yield(k, err)
				return
			}
			for i := range k.Changes {
				flags.Add(&k.Changes[i].Change)
			}
		}
		bulk.WithFlags(keys, flags)(yield)
	}
}

// toStrong yields the saved keys of an eventual keyspace as Consul's clients saw them under prefix.
func toStrong(keys Keys, prefix string) Keys {
	keys = filter(withSavedFlags(keys), isConsulKey)
	return func(yield func(bulk.KeyState, error) bool) {
		// The folder sorts first in the strong keyspace.
		for k, err := range filter(keys, func(k *bulk.KeyState) bool { return k.Key == consulmount.FolderKey }) {
			if !yield(renamed(&k, prefix), err) || err != nil {
				return
			}
		}
		for k, err := range filter(keys, func(k *bulk.KeyState) bool { return k.Key != consulmount.FolderKey }) {
			if !yield(renamed(&k, prefix+k.Key), err) {
				return
			}
		}
	}
}

// toEventual yields the keys of a strong keyspace that m serves and can store, under their names in
// the eventual keyspace.
func toEventual(keys Keys, m consulmount.Mount) Keys {
	return func(yield func(bulk.KeyState, error) bool) {
		var folder *bulk.KeyState // held back until its place in the order
		for k, err := range keys {
			if err != nil {
				yield(k, err)
				return
			}
			if !strings.HasPrefix(k.Key, m.Prefix) || !fits(&k, m) {
				continue
			}
			stored := renamed(&k, m.Stored(k.Key))
			if k.Key == m.Prefix {
				folder = &stored
				continue
			}
			if folder != nil && stored.Key > folder.Key {
				if !yield(*folder, nil) {
					return
				}
				folder = nil
			}
			if !yield(stored, nil) {
				return
			}
		}
		if folder != nil {
			yield(*folder, nil)
		}
	}
}

// fits reports whether the eventual keyspace of m can store a key that has m's prefix.
func fits(k *bulk.KeyState, m consulmount.Mount) bool {
	if k.Owner != managed.Plain || k.Kind != client.TypeRegister || len(k.Changes) != 1 {
		return false
	}
	return m.Check(&consulmount.Pair{Key: k.Key, Value: k.Changes[0].Value}) == nil
}
