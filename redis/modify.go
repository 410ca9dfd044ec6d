package redis

import (
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A change describes the edit that conn.modify applies to a string key.
type change struct {
	keep   bool // leave the key unchanged
	remove bool
	value  []byte
	ttl    time.Duration
}

// modify reads a string and applies the change that f returns. It is atomic only among
// the clients of this server: f does not see concurrent writes on other nodes.
func (c *conn) modify(key string, f func(e client.Entry, found bool) (change, error)) error {
	return c.lock(c.server.locks.stripe(key), func() error {
		e, err := c.getString(key)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		to, err := f(e, err == nil)
		switch {
		case err != nil, to.keep:
			return err
		case to.remove:
			_, err = c.remove(key)
			return err
		}
		return c.put(key, to.value, to.ttl)
	})
}

// add adds n to the integer at key and returns the sum.
func (c *conn) add(key string, n int64) (sum int64, err error) {
	err = c.lock(c.server.locks.stripe(key), func() error {
		add := client.Change{Verb: client.VerbCounterAdd, Key: key, N: n}
		e, err := c.getString(key)
		if errors.Is(err, client.ErrNotFound) {
			sum = n
			return c.update(add)
		}
		if err != nil {
			return err
		}
		before, ok := parseInteger(e.Value)
		if !ok {
			return errorf(textNoInteger)
		}
		if sum, err = plus(before, n); err != nil || e.Type == client.TypeCounter {
			if err != nil {
				return err
			}
			return c.update(add)
		}
		if !e.Expires.IsZero() {
			return c.putNumber(key, fmt.Append(nil, sum), remainingTTL(e.Expires))
		}
		add.N = sum // convert the string to a counter that starts at its value
		return c.update(client.Change{Verb: client.VerbDelete, Key: key}, add)
	})
	return sum, err
}

// putNumber writes a number with a TTL. It stores a plain value (register), because
// counters cannot expire. It deletes the key first, so that an earlier counter under
// that key does not reappear when the value expires.
func (c *conn) putNumber(key string, number []byte, ttl time.Duration) error {
	return c.update(client.Change{Verb: client.VerbDelete, Key: key}, client.Change{Verb: client.VerbPut, Key: key, Value: number, TTL: ttl})
}
