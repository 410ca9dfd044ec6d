package bulk

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/revert"
)

// A KeyState is the contents of a key, expressed as the changes that would recreate the
// key in an empty keyspace.
type KeyState struct {
	Key          string
	Kind         client.Type
	Changes      []KeyChange // of a large key from [GroupByKey], only the first element and the deadline
	Unexportable string      // describes contents that changes cannot recreate, such as "a log"; empty if there are none
	// Owner is the kind of a key in a strong keyspace, or in a backup of one.
	Owner managed.Kind

	large   []element // all elements of a large key, by path
	entry   strongEntry
	expired int // values that withoutExpired has removed
}

// A strongEntry is the metadata of a key in a strong keyspace. A backup has only the LockIndex.
type strongEntry struct{ Mod, LockIndex uint64 }

// A KeyChange is one of the changes that recreate a key.
type KeyChange struct {
	client.Change // the expiry is stored as an absolute time in Expires, not in TTL

	Flags uint64 // the flags that Consul clients see; see Target.Flagged
}

// BoundToNode is the KeyState.Unexportable of a key that has ephemeral contents.
const BoundToNode = "bound to the node that wrote it"

// currentKeys yields the visible keys of ks that have the prefix, in byte order.
func currentKeys(ctx context.Context, ks client.Keyspace, prefix string, o *client.ListOptions) iter.Seq2[KeyState, error] {
	return func(yield func(KeyState, error) bool) {
		for e, err := range ks.List(ctx, prefix, o) {
			k := KeyState{Key: e.Key, Kind: e.Type}
			if err == nil {
				if err = k.read(ctx, ks, &e); errors.Is(err, client.ErrNotFound) {
					continue // deleted since it was listed
				}
			}
			if !yield(k, err) || err != nil {
				return
			}
		}
	}
}

func (k *KeyState) read(ctx context.Context, ks client.Keyspace, e *client.Entry) error {
	switch k.Kind {
	case client.TypeRegister:
		k.Add(client.Change{Verb: client.VerbPut, Value: e.Value}, e.Expires, e.Ephemeral)
	case client.TypeCounter, client.TypeFlag, client.TypeInverseFlag:
		v, err := ks.View(ctx, k.Key, nil)
		if err == nil && v.Type != k.Kind {
			err = client.WrongType(v.Type, k.Kind)
		}
		if err != nil {
			return err
		}
		c := client.Change{Verb: client.VerbCounterAdd, N: v.Number}
		if k.Kind != client.TypeCounter {
			c.Verb = client.FlagVerb(k.Kind == client.TypeInverseFlag, v.Enabled)
		}
		k.Add(c, time.Time{}, false)
	case client.TypeSet, client.TypeMap:
		verb := client.VerbSetAdd
		if k.Kind == client.TypeMap {
			verb = client.VerbMapPut
		}
		for e, err := range ks.Elements(ctx, k.Key, &client.ElementsOptions{Type: k.Kind}) {
			if err != nil {
				return err
			}
			k.Add(client.Change{Verb: verb, Path: e.Path, Value: e.Value}, e.Expires, e.Ephemeral)
		}
	default: // logs and bounded counters cannot be recreated, because reads do not expose their cap or quotas
		k.Unexportable = "a " + k.Kind.String()
	}
	if k.Kind != client.TypeRegister && len(k.Changes) > 0 && !e.Expires.IsZero() {
		k.Add(client.Change{Verb: client.VerbExpire}, e.Expires, false)
	}
	return nil
}

// Add appends c to the changes of k, with the given expiry time. An ephemeral change only
// marks k as unexportable.
func (k *KeyState) Add(c client.Change, expires time.Time, ephemeral bool) {
	if ephemeral {
		k.Unexportable = BoundToNode
		return
	}
	c.Key, c.Expires = k.Key, expires
	p := KeyChange{Change: c}
	if c.Verb == client.VerbPut { // only the backup of a strong keyspace has metadata
		flags, lockIndex := metadata(&c)
		k.Owner = managed.Classify(managed.Entry{Key: k.Key, HasTTL: !expires.IsZero(), Flags: flags, LockIndex: lockIndex})
		p.Flags, p.N, p.Bound, k.entry.LockIndex = flags, 0, 0, lockIndex
	}
	k.Changes = append(k.Changes, p)
}

// GroupByKey groups chunks of changes, as stored in a backup or returned by
// client.Contents, into keys. Only a [Merger] and [KeyState.Differs] see all elements of a large key.
func GroupByKey(chunks iter.Seq2[[]client.Change, error]) iter.Seq2[KeyState, error] {
	return groupByKey(chunks, func(key string) bool { return managed.ClassifyEventual(key) == managed.Plain })
}

// groupByKey is like GroupByKey, but keeps all elements in KeyState.Changes unless mayBeLarge returns true.
func groupByKey(chunks iter.Seq2[[]client.Change, error], mayBeLarge func(key string) bool) iter.Seq2[KeyState, error] {
	return func(yield func(KeyState, error) bool) {
		var k KeyState
		var elements []element
		complete := func() KeyState {
			if elements == nil {
				return k
			}
			return k.withElements(elements)
		}
		for changes, err := range chunks {
			if err != nil {
				yield(KeyState{}, err)
				return
			}
			for _, c := range changes {
				if c.Key != k.Key {
					if k.Key != "" && !yield(complete(), nil) {
						return
					}
					k, elements = KeyState{Key: c.Key, Kind: KindOf(c.Verb)}, nil
				}
				if isCollection(KindOf(c.Verb)) && !c.Ephemeral && mayBeLarge(c.Key) {
					elements = append(elements, elementOf(&c))
				} else {
					k.Add(c, c.Expires, c.Ephemeral)
				}
			}
		}
		if k.Key != "" {
			yield(complete(), nil)
		}
	}
}

// KindOf returns the type of the key that an exported change with verb v creates.
func KindOf(v client.Verb) client.Type {
	switch v {
	case client.VerbCounterAdd:
		return client.TypeCounter
	case client.VerbFlagEnable, client.VerbFlagDisable:
		return client.TypeFlag
	case client.VerbInverseFlagEnable, client.VerbInverseFlagDisable:
		return client.TypeInverseFlag
	case client.VerbSetAdd:
		return client.TypeSet
	case client.VerbMapPut:
		return client.TypeMap
	case client.VerbLogAppend, client.VerbLogCap:
		return client.TypeLog
	case client.VerbBoundedCreate:
		return client.TypeBounded
	}
	return client.TypeRegister
}

// withoutExpired returns k without the changes that have expired by now.
func (k KeyState) withoutExpired(now time.Time) KeyState {
	if k.large != nil {
		return k.largeWithoutExpired(now)
	}
	expired := func(p KeyChange) bool { return !p.Expires.IsZero() && !p.Expires.After(now) }
	if countValues(k.Changes) > 0 && !slices.ContainsFunc(k.Changes, expired) {
		return k
	}
	var parts []KeyChange
	for _, p := range k.Changes {
		if !expired(p) {
			parts = append(parts, p)
		} else if p.Verb == client.VerbExpire { // the whole key has expired
			parts = nil
			break
		}
	}
	if len(parts) == 1 && parts[0].Verb == client.VerbExpire { // all elements have expired
		parts = nil
	}
	k.expired = countValues(k.Changes) - countValues(parts)
	k.Changes = parts
	return k
}

// countValues returns the number of a key's changes, without its expiry.
func countValues(changes []KeyChange) int {
	if n := len(changes); n > 0 && changes[n-1].Verb == client.VerbExpire {
		return n - 1
	}
	return len(changes)
}

// exists reports whether the key has any contents.
func (k *KeyState) exists() bool { return len(k.Changes) > 0 || k.Unexportable != "" }

// Differs reports whether a repair from the state k to the state want has anything to write.
func (k *KeyState) Differs(want *KeyState, now time.Time) bool {
	for have, want := range steps(k, want) {
		if revert.To(have.value(), want.value(), now.UnixMilli()).Action != "" {
			return true
		}
	}
	return false
}

// PathID encodes the change's path, which identifies the element or field within its
// key. The key's expiry has an ID of its own.
func (p *KeyChange) PathID() string {
	if p.Verb == client.VerbExpire {
		return "expiry"
	}
	var b strings.Builder
	for _, f := range p.Path {
		b.WriteString(strconv.Itoa(len(f)) + ":" + f)
	}
	return b.String()
}
