package redis

import (
	"errors"
	"strconv"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// Members of version 0.2 and earlier have no operations for changing an expiry or for
// incrementing a string. While the cluster has such a member, the commands read a value
// and write it back, as those versions do. They can then undo a concurrent write on
// another node.

// needsUpgrade reports whether an update failed only because a member is too old for
// one of its verbs. Such an update has no effect.
func needsUpgrade(err error) bool {
	// The second case is an update that this node forwarded to an old member.
	return errors.Is(err, client.ErrNotUpgraded) || errors.Is(err, client.ErrBadRequest) && oldmessage.UnknownVerb.In(err)
}

// expireByRewriting writes key again with a new expiry.
func (c *conn) expireByRewriting(key string, t client.Type, to newExpiry) error {
	switch t {
	case client.TypeSet, client.TypeMap:
		return c.rewriteElements(key, t, to)
	case client.TypeRegister, client.TypeCounter:
		e, err := c.getString(key)
		if err != nil {
			return err
		}
		return c.put(key, e.Value, to)
	}
	return errorf("a %s cannot expire until all nodes are upgraded: delete it with DEL instead", t)
}

// rewriteElements writes all elements of a set or map again, each with the given expiry.
func (c *conn) rewriteElements(key string, t client.Type, to newExpiry) error {
	b := updateBatcher{conn: c}
	err := c.elements(key, t, client.ElementsOptions{}, func(e *client.Element) error {
		step := client.Change{Verb: client.VerbSetAdd, Key: key, Path: e.Path, TTL: to.ttl, Expires: to.at}
		if t == client.TypeMap {
			step.Verb, step.Value = client.VerbMapPut, e.Value
		}
		return b.add(step)
	})
	if err != nil {
		return err
	}
	return b.flush()
}

// addByRewriting adds n to key, which makes its value sum. The argument old is the
// key's entry, or nil if it does not exist.
func (c *conn) addByRewriting(key string, old *client.Entry, n, sum int64) error {
	switch {
	case old == nil || old.Type == client.TypeCounter:
		return c.update(client.Change{Verb: client.VerbCounterAdd, Key: key, N: n})
	case !old.Expires.IsZero(): // a counter cannot expire yet
		return c.put(key, strconv.AppendInt(nil, sum, 10), expiryAt(old.Expires))
	}
	return c.update(client.Change{Verb: client.VerbDelete, Key: key}, client.Change{Verb: client.VerbCounterAdd, Key: key, N: sum})
}
