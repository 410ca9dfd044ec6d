package redis

import (
	"errors"
	"math/rand/v2"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// changeElements adds elements to a set or map, or removes them. It returns how many
// were newly added or actually removed.
func (c *conn) changeElements(key string, t client.Type, verb client.Verb, names, values [][]byte) (n int, err error) {
	if c.api.IsStrong(c.keyspace) {
		return 0, c.needsEventual("a " + redisType(t))
	}
	removes := verb == client.VerbSetRemove || verb == client.VerbMapRemove
	err = c.lock(c.server.locks.stripe(key), func() error {
		expires, err := c.elementExpiry(key, t) // see keyExpiry.perElement
		if err != nil {
			return err
		}
		b, seen := updateBatcher{conn: c}, make(map[string]struct{}, len(names))
		for i, name := range slices.Backward(names) { // backward, because the last value of a repeated field wins
			path := string(name)
			if _, again := seen[path]; again {
				continue
			}
			seen[path] = struct{}{}
			e, err := c.element(key, t, path)
			if err != nil {
				return err
			}
			if (e != nil) == removes {
				n++
			} else if removes {
				continue // nothing to remove
			} // An existing element is added again, so that it wins over a concurrent removal.
			step := client.Change{Verb: verb, Key: key, Path: []string{path}}
			if !removes {
				step.TTL = remainingTTL(expires)
			}
			if values != nil {
				step.Value = values[i]
			}
			if err := b.add(step); err != nil {
				return err
			}
		}
		return b.flush()
	})
	return n, err
}

func sadd(c *conn, args [][]byte) {
	n, err := c.changeElements(string(args[1]), client.TypeSet, client.VerbSetAdd, args[2:], nil)
	c.replyCount(n, err)
}

func srem(c *conn, args [][]byte) {
	n, err := c.changeElements(string(args[1]), client.TypeSet, client.VerbSetRemove, args[2:], nil)
	c.replyCount(n, err)
}

func smembers(c *conn, args [][]byte) {
	l, err := c.collect(string(args[1]), client.TypeSet)
	c.replySet(l.names, err)
}

// replySet replies with a set of names, or with err.
func (c *conn) replySet(names []string, err error) {
	if err != nil {
		c.replyErr(err)
		return
	}
	c.out.set(len(names))
	for _, name := range names {
		c.out.text(name)
	}
}

func sismember(c *conn, args [][]byte) {
	e, err := c.element(string(args[1]), client.TypeSet, string(args[2]))
	c.replyBool(e != nil, err)
}

func smismember(c *conn, args [][]byte) {
	all := make([]bool, 0, len(args)-2)
	for _, name := range args[2:] {
		e, err := c.element(string(args[1]), client.TypeSet, string(name))
		if err != nil {
			c.replyErr(err)
			return
		}
		all = append(all, e != nil)
	}
	c.out.array(len(all))
	for _, is := range all {
		c.out.boolean(is)
	}
}

// size returns the handler of SCARD or HLEN.
func size(t client.Type) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		if c.api.IsStrong(c.keyspace) {
			c.replyErr(c.needsEventual("a " + redisType(t)))
			return
		}
		v, err := c.view(string(args[1]))
		switch {
		case errors.Is(err, client.ErrNotFound):
			err = nil
		case err == nil && v.Type != t:
			err = client.ErrWrongType
		}
		c.replyCount(v.Len, err)
	}
}

// srandmember implements SRANDMEMBER key [count]. With a negative count, elements may
// repeat.
func srandmember(c *conn, args [][]byte) {
	l, err := c.collect(string(args[1]), client.TypeSet)
	names := l.names
	if err != nil {
		c.replyErr(err)
		return
	}
	if len(args) == 2 {
		if len(names) == 0 {
			c.out.null()
			return
		}
		c.out.text(names[rand.IntN(len(names))])
		return
	}
	n, err := rediscmd.ParseInteger(args[2])
	switch {
	case err != nil || n < -maxCollected/32:
		c.replyErr(rediscmd.ErrNotInteger)
	case len(names) == 0:
		c.out.array(0)
	case n < 0:
		var some collection
		for range -n {
			if err := some.add(names[rand.IntN(len(names))], nil); err != nil {
				c.replyErr(err)
				return
			}
		}
		c.out.texts(some.names)
	default:
		rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		c.out.texts(names[:min(int64(len(names)), n)])
	}
}

// combine returns the handler of SINTER, SUNION or SDIFF. keep decides whether an
// element is in the result, given whether the first set has it (first), how many sets
// have it (in), and the total number of sets (sets).
func combine(union bool, keep func(first bool, in, sets int) bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		type seen struct {
			first bool
			in    int
		}
		all := make(map[string]seen)
		var l collection
		for i, key := range args[1:] {
			err := c.elements(string(key), client.TypeSet, client.ElementsOptions{}, func(e *client.Element) error {
				s, known := all[e.Path[0]]
				if !known && i > 0 && !union {
					return nil
				}
				all[e.Path[0]] = seen{s.first || i == 0, s.in + 1}
				if known {
					return nil
				}
				return l.add(e.Path[0], nil)
			})
			if err != nil {
				c.replyErr(err)
				return
			}
		}
		c.replySet(slices.DeleteFunc(l.names, func(name string) bool {
			s := all[name]
			return !keep(s.first, s.in, len(args)-1)
		}), nil)
	}
}
