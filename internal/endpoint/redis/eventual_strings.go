package redis

import (
	"errors"
	"math"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

func get(c *conn, args [][]byte) {
	e, err := c.getString(string(args[1]))
	c.replyValue(e.Value, err)
}

// setOptions are the options of SET.
type setOptions struct {
	expiryOption         // EX, PX, EXAT, PXAT or KEEPTTL
	absent, present bool // NX, XX
	get             bool
}

// set implements SET key value [NX | XX] [GET] [EX seconds | PX milliseconds | EXAT
// time | PXAT time | KEEPTTL].
func set(c *conn, args [][]byte) {
	key, value := string(args[1]), args[2]
	if len(args) == 3 {
		c.deferSet(key, value, 0)
		return
	}
	o, err := parseSet(args[3:])
	if err == nil && !o.absent && !o.present && !o.get && !o.keep && !o.past {
		c.deferSet(key, value, o.ttl)
		return
	}
	c.flushSets()
	c.out.failed = false
	if err == nil {
		err = c.setWith(key, value, o)
	}
	if err != nil {
		c.replyErr(err)
	}
}

func parseSet(args [][]byte) (o setOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch word := strings.ToLower(string(args[i])); word {
		case "nx":
			o.absent = true
		case "xx":
			o.present = true
		case "get":
			o.get = true
		default:
			n, err := o.expiryOption.parse(word, args[i+1:], "set")
			if err != nil {
				return o, err
			}
			i += n
		}
	}
	if o.absent && o.present {
		return o, errorf(textSyntax)
	}
	return o, nil
}

// setWith executes a SET that depends on the key's current state. It writes the reply
// unless it returns an error.
func (c *conn) setWith(key string, value []byte, o setOptions) error {
	if o.absent || o.present {
		return c.needsStrong("SET with NX or XX")
	}
	var before client.Entry
	var had bool
	err := c.modify(key, func(e client.Entry, found bool) (change, error) {
		before, had = e, found
		if o.keep {
			o.ttl = remainingTTL(e.Expires)
		}
		return change{remove: o.past, value: value, ttl: o.ttl}, nil
	})
	switch {
	case err != nil:
		return err
	case o.get && had:
		c.out.bulk(before.Value)
	case o.get:
		c.out.null()
	default:
		c.out.ok()
	}
	return nil
}

// An expiryOption is the expiry that a command specifies for a key.
type expiryOption struct {
	ttl   time.Duration // 0 means no expiry
	keep  bool          // KEEPTTL: keep the current expiry
	past  bool          // the expiry time has already passed
	given bool
}

// parse parses one expiry option (EX, PX, EXAT, PXAT or KEEPTTL). The argument word is
// the option's name, and rest holds the command arguments after it. parse returns how
// many of those it consumed.
func (l *expiryOption) parse(word string, rest [][]byte, command string) (int, error) {
	if l.given {
		return 0, errorf(textSyntax)
	}
	l.given = true
	unit, at := time.Second, false
	switch word {
	case "keepttl":
		l.keep = true
		return 0, nil
	case "ex":
	case "px":
		unit = time.Millisecond
	case "exat":
		at = true
	case "pxat":
		unit, at = time.Millisecond, true
	default:
		return 0, errorf(textSyntax)
	}
	if len(rest) == 0 {
		return 0, errorf(textSyntax)
	}
	n, ok := parseInteger(rest[0])
	if !ok {
		return 0, errorf(textNoInteger)
	}
	if n <= 0 {
		return 0, errorf("invalid expire time in '%s' command", command)
	}
	return 1, l.set(n, unit, at, command)
}

// set makes the key expire n units from now. If the argument at is true, the key
// expires n units after the Unix epoch instead.
func (l *expiryOption) set(n int64, unit time.Duration, at bool, command string) error {
	if n > math.MaxInt64/int64(unit) || n < math.MinInt64/int64(unit) {
		return errorf("invalid expire time in '%s' command", command)
	}
	l.ttl = time.Duration(n) * unit
	if at {
		l.ttl = time.Until(time.Unix(0, int64(l.ttl)))
	}
	if l.past = l.ttl <= 0; l.past {
		l.ttl = 0
	}
	return nil
}

func setWithTTL(unit time.Duration) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		name := strings.ToLower(string(args[0]))
		var l expiryOption
		n, ok := parseInteger(args[2])
		switch {
		case !ok:
			c.out.fail("ERR", textNoInteger)
			return
		case n <= 0:
			c.replyErr(errorf("invalid expire time in '%s' command", name))
			return
		}
		err := l.set(n, unit, false, name)
		if err == nil {
			err = c.set(string(args[1]), args[3], l.ttl)
		}
		c.replyOK(err)
	}
}

func getset(c *conn, args [][]byte) {
	if err := c.setWith(string(args[1]), args[2], setOptions{get: true}); err != nil {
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

// getrange implements GETRANGE key start end. Both offsets are inclusive, and count
// from the end if they are negative.
func getrange(c *conn, args [][]byte) {
	from, ok1 := parseInteger(args[2])
	to, ok2 := parseInteger(args[3])
	if !ok1 || !ok2 {
		c.out.fail("ERR", textNoInteger)
		return
	}
	e, err := c.getString(string(args[1]))
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		c.replyErr(err)
		return
	}
	n := int64(len(e.Value))
	if from < 0 {
		from = max(from+n, 0)
	}
	if to < 0 {
		to += n
	}
	if to = min(to, n-1); from > to || n == 0 {
		c.out.text("")
		return
	}
	c.out.bulk(e.Value[from : to+1])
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
		c.out.fail("ERR", "wrong number of arguments for 'mset' command")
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
func incr(by int64) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		n := by
		if len(args) > 2 {
			named, ok := parseInteger(args[2])
			if !ok || by < 0 && named == math.MinInt64 {
				c.out.fail("ERR", textNoInteger)
				return
			}
			n *= named
		}
		sum, err := c.add(string(args[1]), n)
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
		return 0, errorf(textOverflow)
	}
	return a + b, nil
}
