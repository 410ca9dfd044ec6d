package transfer

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
)

// A keyState is the contents of a key, expressed as the changes that would recreate the
// key in an empty keyspace.
type keyState struct {
	key          string
	kind         client.Type
	changes      []keyChange
	unexportable string // describes contents that changes cannot recreate, such as "a log"; empty if there are none
}

const boundToNode = "bound to the node that wrote it"

// currentKeys yields the keys that are visible in ks, in byte order.
func currentKeys(ctx context.Context, ks client.Keyspace, o *client.ListOptions) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		for e, err := range ks.List(ctx, "", o) {
			k := keyState{key: e.Key, kind: e.Type}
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

func (k *keyState) read(ctx context.Context, ks client.Keyspace, e *client.Entry) error {
	switch k.kind {
	case client.TypeRegister:
		k.add(client.Change{Verb: client.VerbPut, Value: e.Value}, e.Expires, e.Ephemeral)
	case client.TypeCounter, client.TypeFlag, client.TypeInverseFlag:
		v, err := ks.View(ctx, k.key, nil)
		if err == nil && v.Type != k.kind {
			err = client.WrongType(v.Type, k.kind)
		}
		if err != nil {
			return err
		}
		c := client.Change{Verb: client.VerbCounterAdd, N: v.Number}
		if k.kind != client.TypeCounter {
			c.Verb = client.FlagVerb(k.kind == client.TypeInverseFlag, v.Enabled)
		}
		k.add(c, time.Time{}, false)
	case client.TypeSet, client.TypeMap:
		verb := client.VerbSetAdd
		if k.kind == client.TypeMap {
			verb = client.VerbMapPut
		}
		for e, err := range ks.Elements(ctx, k.key, &client.ElementsOptions{Type: k.kind}) {
			if err != nil {
				return err
			}
			k.add(client.Change{Verb: verb, Path: e.Path, Value: e.Value}, e.Expires, e.Ephemeral)
		}
	default: // logs and bounded counters cannot be recreated, because reads do not expose their cap or quotas
		k.unexportable = "a " + k.kind.String()
	}
	if k.kind != client.TypeRegister && len(k.changes) > 0 && !e.Expires.IsZero() {
		k.add(client.Change{Verb: client.VerbExpire}, e.Expires, false)
	}
	return nil
}

func (k *keyState) add(c client.Change, expires time.Time, ephemeral bool) {
	if ephemeral {
		k.unexportable = boundToNode
		return
	}
	c.Key, c.Expires = k.key, expires
	p := keyChange{Change: c}
	if c.Verb == client.VerbPut { // only the backup of a strong keyspace has metadata
		p.flags, _ = backup.Metadata(&c)
		p.N = 0
	}
	k.changes = append(k.changes, p)
}

// groupByKey groups chunks of changes, as stored in a backup or returned by
// client.Contents, into keys.
func groupByKey(chunks iter.Seq2[[]client.Change, error]) iter.Seq2[keyState, error] {
	return func(yield func(keyState, error) bool) {
		var k keyState
		for changes, err := range chunks {
			if err != nil {
				yield(keyState{}, err)
				return
			}
			for _, c := range changes {
				if c.Key != k.key {
					if k.key != "" && !yield(k, nil) {
						return
					}
					k = keyState{key: c.Key, kind: kindOf(c.Verb)}
				}
				k.add(c, c.Expires, c.Ephemeral)
			}
		}
		if k.key != "" {
			yield(k, nil)
		}
	}
}

// kindOf returns the type of the key that an exported change with verb v creates.
func kindOf(v client.Verb) client.Type {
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
func (k keyState) withoutExpired(now time.Time) keyState {
	var parts []keyChange
	for _, p := range k.changes {
		if p.Expires.IsZero() || p.Expires.After(now) {
			parts = append(parts, p)
		} else if p.Verb == client.VerbExpire { // the whole key has expired
			parts = nil
			break
		}
	}
	if len(parts) == 1 && parts[0].Verb == client.VerbExpire { // all elements have expired
		parts = nil
	}
	k.changes = parts
	return k
}

// changesTo returns the changes that turn the key's current state k into the desired
// state want. If want is empty, the changes delete the key. Contents that an export
// cannot represent, such as ephemeral elements, are kept unless the key's type changes.
func (k keyState) changesTo(want keyState, now time.Time) (out []client.Change) {
	if len(want.changes) == 0 {
		want.kind = k.kind
	}
	if want.kind == client.TypeLog || want.kind == client.TypeBounded {
		return k.replaceWith(want)
	}
	current, wanted := k.byPath(), want.byPath()
	persist := false
	for _, p := range k.changes {
		switch _, stays := wanted[p.pathID()]; {
		case stays && k.kind == want.kind:
		case p.Verb == client.VerbExpire:
			persist = k.kind == want.kind && len(want.changes) > 0
		case k.kind == client.TypeSet: // remove elements one by one, because a Delete removes only a limited number of them
			out = append(out, client.Change{Verb: client.VerbSetRemove, Key: k.key, Path: p.Path})
		case k.kind == client.TypeMap:
			out = append(out, client.Change{Verb: client.VerbMapRemove, Key: k.key, Path: p.Path})
		case len(want.changes) == 0:
			out = append(out, client.Change{Verb: client.VerbDelete, Key: k.key})
		}
	}
	if k.key != "" && k.kind != want.kind {
		out = append(out, client.Change{Verb: client.VerbDelete, Key: k.key})
		current = nil
	}
	for _, p := range want.changes {
		old, exists := current[p.pathID()]
		// Earlier changes may have emptied the key, which also removes its expiry.
		if exists && p.equal(old) && (p.Verb != client.VerbExpire || len(out) == 0) {
			continue
		}
		if exists && p.Verb == client.VerbCounterAdd {
			out = append(out, client.Change{Verb: client.VerbCounterReset, Key: p.Key})
		}
		c := p.Change
		if !p.Expires.IsZero() {
			c.TTL = p.Expires.Sub(now)
		}
		out = append(out, c)
	}
	if persist {
		out = append(out, client.Change{Verb: client.VerbPersist, Key: k.key})
	}
	return out
}

// replaceWith implements changesTo for logs and bounded counters, which can only be
// replaced as a whole.
func (k *keyState) replaceWith(want keyState) (out []client.Change) {
	same := func(a, b keyChange) bool { return a.equal(&b) && a.Bound == b.Bound }
	if k.kind == want.kind && slices.EqualFunc(k.changes, want.changes, same) {
		return nil
	}
	if k.key != "" {
		out = append(out, client.Change{Verb: client.VerbDelete, Key: k.key})
	}
	for i := range want.changes {
		out = append(out, want.changes[i].Change)
	}
	return out
}

func (k *keyState) byPath() map[string]*keyChange {
	at := make(map[string]*keyChange, len(k.changes))
	for i := range k.changes {
		at[k.changes[i].pathID()] = &k.changes[i]
	}
	return at
}

// pathID encodes the change's path, which identifies the element or field within its
// key. The key's expiry has an ID of its own.
func (p *keyChange) pathID() string {
	if p.Verb == client.VerbExpire {
		return "expiry"
	}
	var b strings.Builder
	for _, f := range p.Path {
		b.WriteString(strconv.Itoa(len(f)) + ":" + f)
	}
	return b.String()
}

// expiryTolerance is how far apart two expiry times may be and still count as equal. An
// imported expiry time is never exact: the import sends a TTL, and the node adds it to
// its own clock.
const expiryTolerance = time.Minute

func (p *keyChange) equal(o *keyChange) bool {
	return p.Verb == o.Verb && p.N == o.N && p.flags == o.flags && bytes.Equal(p.Value, o.Value) &&
		p.Expires.IsZero() == o.Expires.IsZero() && p.Expires.Sub(o.Expires).Abs() < expiryTolerance
}
