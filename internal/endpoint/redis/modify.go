package redis

import (
	"errors"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// A change describes the edit that conn.modify applies to a string key.
type change struct {
	remove bool
	value  []byte
	expiry newExpiry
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
		case err != nil:
			return err
		case to.remove:
			_, err = c.remove(key)
			return err
		}
		return c.put(key, to.value, to.expiry)
	})
}

// add adds n to the integer at key and returns the sum, as far as this node knows it.
func (c *conn) add(key string, n int64) (sum int64, err error) {
	err = c.lock(c.server.locks.stripe(key), func() error {
		var old *client.Entry
		var before int64
		e, err := c.getString(key)
		if err == nil {
			if before, err = rediscmd.ParseInteger(e.Value); err != nil {
				return err
			}
			old = &e
		} else if !isAbsent(err) {
			return err
		}
		if sum, err = plus(before, n); err != nil {
			return err
		}
		err = c.update(client.Change{Verb: client.VerbIncrement, Key: key, N: n})
		if needsUpgrade(err) {
			return c.addByRewriting(key, old, n, sum)
		}
		if err != nil || e.Expires.IsZero() {
			return err
		}
		// The key may have expired or been deleted since it was read. The increment has
		// then created it again, and the reply must say so: rate limiters send EXPIRE only
		// after the first increment. If this read fails, the increment still counts.
		if v, err := c.view(key); err == nil && v.Expires.IsZero() {
			sum = n
		}
		return nil
	})
	return sum, err
}
