package redis

import (
	"errors"
	"math"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
)

func get(c *conn, args [][]byte) {
	e, err := c.getString(string(args[1]))
	c.replyValue(e.Value, err)
}

// set implements SET. It batches the command, unless that depends on the key's current state
// or deletes the key.
func set(c *conn, args [][]byte) {
	key, value := string(args[1]), args[2]
	if len(args) == 3 {
		c.deferSet(key, value, newExpiry{})
		return
	}
	o, err := rediscmd.ParseSet(args[3:])
	to := resolveExpiry(o.Expiry)
	if err == nil && o.If == program.Always && !o.Get && o.Expiry.Kind != program.Keep && !to.past {
		c.deferSet(key, value, to)
		return
	}
	c.flushSets()
	c.out.failed = false
	if err == nil {
		err = c.setWith(key, value, o, to)
	}
	if err != nil {
		c.replyErr(err)
	}
}

// setWith executes a SET that is not batched. The argument to is the resolved o.Expiry.
// setWith writes the reply unless it returns an error.
func (c *conn) setWith(key string, value []byte, o rediscmd.SetOptions, to newExpiry) error {
	if o.If != program.Always {
		return c.needsStrong("SET with NX or XX")
	}
	var before client.Entry
	var had bool
	err := c.modify(key, func(e client.Entry, found bool) (change, error) {
		before, had = e, found
		if o.Expiry.Kind == program.Keep {
			to = expiryAt(e.Expires)
		}
		return change{remove: to.past, value: value, expiry: to}, nil
	})
	switch {
	case err != nil:
		return err
	case o.Get && had:
		c.out.bulk(before.Value)
	case o.Get:
		c.out.null()
	default:
		c.out.ok()
	}
	return nil
}

// setex implements SETEX and PSETEX.
func setex(c *conn, args [][]byte) {
	name := c.server.lookup(args[0]).name
	e, err := rediscmd.ParseSetex(name, args[2])
	if err == nil {
		err = c.set(string(args[1]), args[3], resolveExpiry(e))
	}
	c.replyOK(err)
}

func getset(c *conn, args [][]byte) {
	if err := c.setWith(string(args[1]), args[2], rediscmd.SetOptions{Get: true}, newExpiry{}); err != nil {
		c.replyErr(err)
	}
}

func getdel(c *conn, args [][]byte) {
	var before client.Entry
	err := c.modify(string(args[1]), func(e client.Entry, found bool) (change, error) {
		if before = e; !found {
			return change{}, client.ErrNotFound
		}
		return change{remove: true}, nil
	})
	c.replyValue(before.Value, err)
}

func strlen(c *conn, args [][]byte) {
	e, err := c.getString(string(args[1]))
	if errors.Is(err, client.ErrNotFound) {
		err = nil
	}
	c.replyCount(len(e.Value), err)
}

func getrange(c *conn, args [][]byte) {
	part, err := rediscmd.ParseRange(args[2], args[3])
	if err != nil {
		c.replyErr(err)
		return
	}
	e, err := c.getString(string(args[1]))
	if isAbsent(err) {
		err = nil
	}
	c.replyValue(part.Of(e.Value), err)
}

func mget(c *conn, args [][]byte) {
	c.replyValues(args[1:], func(key []byte) ([]byte, error) {
		e, err := c.getString(string(key))
		if errors.Is(err, client.ErrWrongType) {
			err = client.ErrNotFound
		}
		return e.Value, err
	})
}

// mset implements MSET as one update.
func mset(c *conn, args [][]byte) {
	if len(args)%2 == 0 {
		c.replyErr(rediscmd.ArityError("mset"))
		return
	}
	var p stripeSet
	steps := make([]client.Change, 0, len(args)/2)
	last := make(map[string]int, len(args)/2) // index of each key in steps; the last value of a repeated key wins
	for i := 1; i < len(args); i += 2 {
		key := string(args[i])
		step := client.Change{Verb: client.VerbPut, Key: key, Value: args[i+1]}
		if at, again := last[key]; again {
			steps[at] = step
			continue
		}
		last[key] = len(steps)
		steps = append(steps, step)
		p |= c.server.locks.stripe(key)
	}
	c.share(p)
	defer c.unshare(p)
	err := c.update(steps...)
	if errors.Is(err, client.ErrWrongType) {
		replace := make([]client.Change, 0, 2*len(steps))
		for _, s := range steps {
			replace = append(replace, client.Change{Verb: client.VerbDelete, Key: s.Key}, s)
		}
		err = c.update(replace...)
	}
	c.replyOK(err)
}

// incr returns the handler of INCR and INCRBY if its argument is 1, or of DECR and
// DECRBY if its argument is -1.
func incr(sign int64) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		n, err := rediscmd.ParseIncrement(sign, args[2:])
		var sum int64
		if err == nil {
			sum, err = c.add(string(args[1]), n)
		}
		if err != nil {
			c.replyErr(err)
			return
		}
		c.out.integer(sum)
	}
}

// plus returns a + b, or an error if that overflows.
func plus(a, b int64) (int64, error) {
	if b > 0 && a > math.MaxInt64-b || b < 0 && a < math.MinInt64-b {
		return 0, rediscmd.ErrOverflow
	}
	return a + b, nil
}
