package redis

import (
	"errors"
	"math/rand/v2"
	"strings"

	"github.com/meshkv/meshkv/client"
)

// redisType returns the name of t in a TYPE reply. Types that Redis lacks keep their
// own name.
func redisType(t client.Type) string {
	switch t {
	case client.TypeRegister, client.TypeCounter:
		return "string"
	case client.TypeMap:
		return "hash"
	}
	return string(t)
}

func dbsize(c *conn, _ [][]byte) {
	r, err := c.call(&client.Call{Op: client.OpInfo})
	if errors.Is(err, client.ErrNoKeyspace) {
		err = nil
	}
	info, _ := r.Document.(client.KeyspaceInfo)
	c.replyCount(info.Keys, err)
}

// keysUnder calls f for each key that starts with prefix. The entries have no values.
// If f adds to a collection, l is that collection, and otherwise nil.
func (c *conn) keysUnder(l *collection, prefix string, f func(e *client.Entry) error) error {
	for o := (client.ListOptions{KeysOnly: true}); ; {
		if err := l.awaitTurn(c); err != nil {
			return err
		}
		r, err := c.call(&client.Call{Op: client.OpList, Key: prefix, List: &o})
		if err != nil {
			return err
		}
		for i := range r.Entries {
			if err := f(&r.Entries[i]); err != nil {
				return err
			}
		}
		if !r.More || len(r.Entries) == 0 {
			return nil
		}
		o.After = r.Entries[len(r.Entries)-1].Key
	}
}

// randomkey implements RANDOMKEY without listing all keys. It builds the key byte by
// byte. At each step it chooses randomly among the bytes that follow the current prefix
// in existing keys.
func randomkey(c *conn, _ [][]byte) {
	for prefix := ""; ; {
		var next []string
		whole := false // whether prefix is itself a key; if so, it is next[0]
		for after := ""; ; {
			r, err := c.call(&client.Call{Op: client.OpList, Key: prefix, List: &client.ListOptions{KeysOnly: true, Limit: 1, After: after}})
			if err != nil {
				c.replyErr(err)
				return
			}
			if len(r.Entries) == 0 {
				break
			}
			key := r.Entries[0].Key
			if len(prefix) == client.MaxKey { // a strong keyspace has longer keys, but no longer prefixes
				c.out.text(key)
				return
			}
			if key == prefix {
				whole, after = true, key
				next = append(next, key)
				continue
			}
			next = append(next, key[:len(prefix)+1])
			after = max(key, key[:len(prefix)+1]+strings.Repeat("\xff", client.MaxKey-len(prefix)-1)) // skip all keys with this next byte
		}
		if len(next) == 0 { // the keyspace is empty, or the keys were deleted meanwhile
			c.out.null()
			return
		}
		i := rand.IntN(len(next))
		if whole && i == 0 {
			c.out.text(prefix)
			return
		}
		prefix = next[i]
	}
}
