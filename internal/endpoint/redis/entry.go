package redis

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/internal/model/op"
)

// get reads a register, directly from memory if the node has a replica. It returns
// client.ErrWrongType for other types.
func (c *conn) get(key string) (client.Entry, error) {
	c.getCall.Op, c.getCall.Keyspace, c.getCall.Key = client.OpGet, c.keyspace, key
	if r, err := c.api.Call(op.NonBlocking, &c.getCall); err != op.ErrWouldBlock {
		return r.Entry, err
	}
	r, err := c.call(&client.Call{Op: client.OpGet, Key: key})
	return r.Entry, err
}

// maxTypeChanges limits how often getString reads a key again because a write on another
// node has changed its type in the meantime.
const maxTypeChanges = 8

// getString is like get, but also returns a counter, as a decimal string.
func (c *conn) getString(key string) (client.Entry, error) {
	for range maxTypeChanges {
		e, err := c.get(key)
		if !errors.Is(err, client.ErrWrongType) {
			return e, err
		}
		switch v, err := c.view(key); {
		case err != nil:
			return client.Entry{}, err
		case v.Type == client.TypeCounter:
			return client.Entry{Key: key, Type: v.Type, Value: strconv.AppendInt(nil, v.Number, 10), Version: v.Version, Expires: v.Expires}, nil
		case v.Type != client.TypeRegister:
			return client.Entry{}, client.ErrWrongType
		}
	}
	return client.Entry{}, fmt.Errorf("%w: the key keeps changing between a string and a counter; retry the command", client.ErrOverloaded)
}

// view describes a key of any type.
func (c *conn) view(key string) (client.View, error) {
	r, err := c.call(&client.Call{Op: client.OpView, Key: key})
	v, _ := r.Document.(client.View)
	return v, err
}

// exists reports whether key exists, with any type.
func (c *conn) exists(key string) (bool, error) {
	switch _, err := c.get(key); {
	case err == nil, errors.Is(err, client.ErrWrongType):
		return true, nil
	case errors.Is(err, client.ErrNotFound):
		return false, nil
	default:
		return false, err
	}
}

// typeOf returns the type of key, and whether the key exists.
func (c *conn) typeOf(key string) (t client.Type, found bool, err error) {
	e, found, err := c.entryOf(key)
	return e.Type, found, err
}

// entryOf returns the entry of a key of any type, and whether the key exists.
func (c *conn) entryOf(key string) (e client.Entry, found bool, err error) {
	e, err = c.get(key)
	switch {
	case isAbsent(err):
		return client.Entry{}, false, nil
	case !errors.Is(err, client.ErrWrongType):
		return e, err == nil, err
	}
	r, err := c.call(&client.Call{Op: client.OpList, Key: key, List: &client.ListOptions{Limit: 1, KeysOnly: true}})
	if err != nil || len(r.Entries) == 0 || r.Entries[0].Key != key { // the listing uses key as its prefix, so the key is the first entry if it exists
		return client.Entry{}, false, err
	}
	return r.Entries[0], true, nil
}

// elements calls f for each element of key, which must have type t. A missing key has
// no elements.
func (c *conn) elements(key string, t client.Type, o client.ElementsOptions, f func(e *client.Element) error) error {
	return readElements(c, nil, key, t, o, f)
}

// readElements is like [conn.elements], for an f that adds to l. It calls l.awaitTurn before each page.
func readElements(c *conn, l *collection, key string, t client.Type, o client.ElementsOptions, f func(e *client.Element) error) error {
	if c.api.IsStrong(c.keyspace) {
		return c.needsEventual("a " + redisType(t))
	}
	for o.Type = t; ; {
		if err := l.awaitTurn(c); err != nil {
			return err
		}
		r, err := c.call(&client.Call{Op: client.OpElements, Key: key, Elements: &o})
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		for i := range r.Elements {
			if err := f(&r.Elements[i]); err != nil {
				return err
			}
		}
		if !r.More || len(r.Elements) == 0 {
			return nil
		}
		o.After = r.Elements[len(r.Elements)-1].Position
		if o.Limit > 0 {
			o.Limit -= len(r.Elements)
		}
	}
}

// element returns one element of a set or one field of a map, or nil if it does not
// exist.
func (c *conn) element(key string, t client.Type, name string) (found *client.Element, err error) {
	if name == "" {
		return nil, nil
	}
	err = c.elements(key, t, client.ElementsOptions{Under: []string{name}, Limit: 1}, func(e *client.Element) error {
		if len(e.Path) == 1 { // otherwise the field is a nested map, which Redis cannot represent
			found = e
		}
		return nil
	})
	return found, err
}

// maxCollected limits the size of the elements or keys in one reply.
const maxCollected = 32 << 20

var errLongReply = errorf("the reply would be too long: read it in parts with SCAN, SSCAN or HSCAN")

// A collection buffers the items of one reply, because RESP sends their number first.
type collection struct {
	names  []string
	values [][]byte
	bytes  int
	scan   unread.Scan // must be ended if awaitTurn was called
}

// add appends an item, and fails if the collection then exceeds maxCollected.
func (l *collection) add(name string, value []byte) error {
	l.append(name, value)
	if l.bytes > maxCollected {
		return errLongReply
	}
	return nil
}

func (l *collection) append(name string, value []byte) {
	size := 32 + len(name) + len(value)
	l.bytes += size
	l.scan.Add(size)
	l.names, l.values = append(l.names, name), append(l.values, value)
}

// awaitTurn waits until c may read more items for l. It returns at once if l is nil. The wait needs no
// deadline: turns are granted in order, and each call during a turn has one.
func (l *collection) awaitTurn(c *conn) error {
	if l == nil || l.bytes < unread.MinEncodingSize {
		return nil
	}
	budget := c.server.api.UnreadReplies()
	if err := budget.CheckRead(l.bytes); err != nil {
		return errorf("%v", err)
	}
	if !l.scan.NeedsTurn() || c.held != 0 { // waiting within EXEC would block the writers of its keys
		return nil
	}
	if budget.MaxMemory() <= 0 || budget.Exempt(&l.scan) { // commands such as MGET keep a turn for one round trip per key
		return nil
	}
	if c.hasSyncedReplica() { // a local replica shares its values with l
		l.scan.End() // check again after unread.MinEncodingSize more bytes
		return nil
	}
	return budget.AwaitTurn(c.calls, &l.scan)
}

// beginReply waits until the node has the memory to encode a reply with the items of l, and makes
// room for it in c. The caller must call end once it has buffered the reply.
func (l *collection) beginReply(c *conn) (end func()) {
	end = c.server.api.UnreadReplies().BeginEncoding(int64(l.bytes))
	c.out.b = slices.Grow(c.out.b, l.bytes)
	return end
}

// collect adds all elements of a set, or all top-level values of a map, to l.
func (l *collection) collect(c *conn, key string, t client.Type) error {
	return readElements(c, l, key, t, client.ElementsOptions{}, func(e *client.Element) error {
		if len(e.Path) > 1 {
			return nil
		}
		return l.add(e.Path[0], e.Value)
	})
}

// update applies changes atomically.
func (c *conn) update(steps ...client.Change) error {
	return c.callWrite(client.Call{Op: client.OpUpdate, Steps: steps})
}

// callWrite is like call for a write whose reply is not needed, but allocates no Call.
func (c *conn) callWrite(call client.Call) error {
	c.writeCall = call
	_, err := c.call(&c.writeCall)
	c.writeCall = client.Call{} // the value may keep a large input buffer alive
	return err
}

// put writes a string, replacing a key of any type. When the string expires, the
// concurrent values that lost to it stay hidden.
func (c *conn) put(key string, value []byte, to newExpiry) error {
	call := client.Call{Op: client.OpPut, Key: key, Value: value}
	if !to.at.IsZero() { // only an update can carry an expiry time
		call = client.Call{Op: client.OpUpdate, Steps: []client.Change{to.putChange(key, value)}}
	} else if to.ttl != 0 {
		call.Put = &client.PutOptions{TTL: to.ttl, HideSiblings: true}
	}
	err := c.callWrite(call)
	if !errors.Is(err, client.ErrWrongType) {
		return err
	}
	write := to.putChange(key, value)
	err = c.update(client.Change{Verb: client.VerbDelete, Key: key}, write)
	if errors.Is(err, client.ErrTooLarge) { // the old set or map is too large to delete within an update
		if _, err = c.remove(key); err == nil {
			err = c.update(write)
		}
	}
	return err
}

// remove deletes a key, and reports whether it existed.
func (c *conn) remove(key string) (bool, error) {
	r, err := c.call(&client.Call{Op: client.OpDelete, Key: key})
	return r.Deleted, err
}

func isAbsent(err error) bool { return errors.Is(err, client.ErrNotFound) }
