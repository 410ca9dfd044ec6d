package redis

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// maxCASAttempts limits how often modifyStrong retries after a concurrent change to the
// key.
const maxCASAttempts = 64

// getStrong is get for a strong keyspace. It derives the key's expiry from the session
// to which the key is bound.
func (c *conn) getStrong(key string) (e client.Entry, err error) {
	read, err := c.transact(nil, []client.TxnOp{{Get: &client.TxnGet{Key: key}}})
	if err != nil {
		return e, err
	}
	if len(read.Results) == 0 || len(read.Results[0].Entries) == 0 {
		return e, client.ErrNotFound
	}
	found := &read.Results[0].Entries[0]
	e = client.Entry{Key: key, Value: found.Value, Version: client.Version{Seq: found.Mod}}
	if found.Session == 0 {
		return e, nil
	}
	r, err := c.call(&client.Call{Op: client.OpStrong, Strong: &client.StrongCall{Kind: client.CallSession, Session: found.Session}})
	if errors.Is(err, client.ErrSessionLost) {
		return client.Entry{}, client.ErrNotFound
	}
	session, _ := r.Document.(client.StrongReply)
	e.Expires = time.Now().Add(time.Duration(session.Left) * time.Millisecond)
	return e, err
}

func (c *conn) modifyStrong(key string, f func(e client.Entry, found bool) (change, error)) error {
	for range maxCASAttempts {
		e, err := c.getStrong(key)
		found := err == nil
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		to, err := f(e, found)
		switch {
		case err != nil, to.keep, to.remove && !found:
			return err
		case to.remove:
			_, err = c.call(&client.Call{Op: client.OpDelete, Key: key, Delete: &client.DeleteOptions{IfVersion: e.Version}})
		default:
			_, err = c.call(&client.Call{Op: client.OpPut, Key: key, Value: to.value, Put: &client.PutOptions{TTL: to.ttl, IfAbsent: !found, IfVersion: e.Version}})
		}
		if !errors.Is(err, client.ErrConflict) {
			return err
		}
	}
	return fmt.Errorf("%w: too many concurrent changes to the key; retry the command", client.ErrOverloaded)
}

func setnx(c *conn, args [][]byte) {
	var done bool
	err := c.modifyStrong(string(args[1]), func(_ client.Entry, found bool) (change, error) {
		done = !found
		return change{keep: found, value: args[2]}, nil
	})
	c.replyBool(done, err)
}

// appendTo implements APPEND.
func appendTo(c *conn, args [][]byte) {
	var n int
	err := c.modifyStrong(string(args[1]), func(e client.Entry, _ bool) (change, error) {
		value := append(append(make([]byte, 0, len(e.Value)+len(args[2])), e.Value...), args[2]...)
		n = len(value)
		return change{value: value, ttl: remainingTTL(e.Expires)}, nil
	})
	c.replyCount(n, err)
}

func incrByFloat(c *conn, args [][]byte) {
	by, err := strconv.ParseFloat(string(args[2]), 64)
	if err != nil {
		c.out.fail("ERR", "value is not a valid float")
		return
	}
	var text []byte
	err = c.modifyStrong(string(args[1]), func(e client.Entry, found bool) (change, error) {
		var sum float64
		if found {
			if sum, err = strconv.ParseFloat(string(e.Value), 64); err != nil {
				return change{}, errorf("value is not a valid float")
			}
		}
		if sum += by; math.IsNaN(sum) || math.IsInf(sum, 0) {
			return change{}, errorf("increment would produce NaN or Infinity")
		}
		text = strconv.AppendFloat(nil, sum, 'f', -1, 64)
		return change{value: text, ttl: remainingTTL(e.Expires)}, nil
	})
	c.replyValue(text, err)
}

// setWith executes a SET that depends on the key's current state. It writes the reply
// unless it returns an error.
func (c *conn) setWithStrong(key string, value []byte, o setOptions) error {
	var before client.Entry
	var had, done bool
	err := c.modifyStrong(key, func(e client.Entry, found bool) (change, error) {
		before, had, done = e, found, !(o.absent && found || o.present && !found)
		switch {
		case !done:
			return change{keep: true}, nil
		case o.past:
			return change{remove: true}, nil
		case o.keep:
			o.ttl = remainingTTL(e.Expires)
		}
		return change{value: value, ttl: o.ttl}, nil
	})
	switch {
	case err != nil:
		return err
	case o.get && had:
		c.out.bulk(before.Value)
	case o.get || !done:
		c.out.null()
	default:
		c.out.ok()
	}
	return nil
}

func getsetStrong(c *conn, args [][]byte) {
	if err := c.setWithStrong(string(args[1]), args[2], setOptions{get: true}); err != nil {
		c.replyErr(err)
	}
}

func getdelStrong(c *conn, args [][]byte) {
	var before client.Entry
	err := c.modifyStrong(string(args[1]), func(e client.Entry, found bool) (change, error) {
		if before = e; !found {
			return change{}, client.ErrNotFound
		}
		return change{remove: true}, nil
	})
	c.replyValue(before.Value, err)
}

// getex implements GETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time |
// PERSIST].
func getexStrong(c *conn, args [][]byte) {
	var l expiryOption
	persist := len(args) == 3 && strings.EqualFold(string(args[2]), "persist")
	if len(args) > 2 && !persist {
		n, err := l.parse(strings.ToLower(string(args[2])), args[3:], "getex")
		if err == nil && (l.keep || len(args) != 3+n) {
			err = errorf(textSyntax)
		}
		if err != nil {
			c.replyErr(err)
			return
		}
	}
	if !l.given && !persist {
		get(c, args)
		return
	}
	var before client.Entry
	err := c.modifyStrong(string(args[1]), func(e client.Entry, found bool) (change, error) {
		if before = e; !found {
			return change{}, client.ErrNotFound
		}
		return change{remove: l.past, keep: persist && e.Expires.IsZero(), value: e.Value, ttl: l.ttl}, nil
	})
	c.replyValue(before.Value, err)
}

// incr returns the handler of INCR and INCRBY if its argument is 1, or of DECR and
// DECRBY if its argument is -1.
func incrStrong(by int64) func(*conn, [][]byte) {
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
		sum, err := c.addStrong(string(args[1]), n)
		if err != nil {
			c.replyErr(err)
			return
		}
		c.out.integer(sum)
	}
}

// ttl returns the handler of TTL and PTTL. If the argument at is true, it returns the
// handler of EXPIRETIME and PEXPIRETIME instead.
func ttlStrong(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		e, err := c.getStrong(string(args[1]))
		expires, found := e.Expires, err == nil
		if isAbsent(err) {
			err = nil
		}
		switch {
		case err != nil:
			c.replyErr(err)
		case !found:
			c.out.integer(-2)
		case expires.IsZero():
			c.out.integer(-1)
		case at:
			c.out.integer(expires.UnixMilli() / unit.Milliseconds())
		default:
			c.out.integer(int64((remainingTTL(expires) + unit/2) / unit))
		}
	}
}

// expire returns the handler of EXPIRE and PEXPIRE. If the argument at is true, it
// returns the handler of EXPIREAT and PEXPIREAT instead.
func expireStrong(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		name := strings.ToLower(string(args[0]))
		n, ok := parseInteger(args[2])
		if !ok {
			c.out.fail("ERR", textNoInteger)
			return
		}
		var l expiryOption
		err := l.set(n, unit, at, name)
		if len(args) > 3 && err == nil {
			err = errorf("%s does not support %s, because a single node cannot evaluate that condition for the whole cluster. Omit the option", strings.ToUpper(name), strings.ToUpper(string(args[3])))
		}
		var done bool
		if err == nil {
			done, err = c.expireStrong(string(args[1]), l, false)
		}
		c.replyBool(done, err)
	}
}

func persistStrong(c *conn, args [][]byte) {
	done, err := c.expireStrong(string(args[1]), expiryOption{}, true)
	c.replyBool(done, err)
}

func (c *conn) expireStrong(key string, l expiryOption, persist bool) (done bool, err error) {
	err = c.modifyStrong(key, func(e client.Entry, found bool) (change, error) {
		done = found && !(persist && e.Expires.IsZero())
		return change{keep: !done, remove: l.past, value: e.Value, ttl: l.ttl}, nil
	})
	return done, err
}

func (c *conn) addStrong(key string, n int64) (sum int64, err error) {
	err = c.modifyStrong(key, func(e client.Entry, found bool) (change, error) {
		before, ok := parseInteger(e.Value)
		if found && !ok {
			return change{}, errorf(textNoInteger)
		}
		sum, err = plus(before, n)
		return change{value: fmt.Append(nil, sum), ttl: remainingTTL(e.Expires)}, err
	})
	return sum, err
}

func setStrong(c *conn, args [][]byte) {
	o, err := parseSet(args[3:])
	if err == nil {
		err = c.setWithStrong(string(args[1]), args[2], o)
	}
	if err != nil {
		c.replyErr(err)
	}
}

func msetStrong(c *conn, args [][]byte) {
	ops, err := opsOf(args)
	if err == nil {
		_, err = c.transact(nil, ops)
	}
	c.replyOK(err)
}

func flushdbStrong(c *conn, _ [][]byte) {
	_, err := c.transact(nil, []client.TxnOp{{Delete: &client.TxnDelete{End: "\x00"}}})
	c.replyOK(err)
}

// strongHandlers returns the handlers that replace command.do in a strong keyspace.
func strongHandlers() map[string]func(*conn, [][]byte) {
	const s, ms = time.Second, time.Millisecond
	return map[string]func(*conn, [][]byte){
		"set": setStrong, "setnx": setnx, "getset": getsetStrong, "getdel": getdelStrong, "getex": getexStrong,
		"append": appendTo, "mset": msetStrong, "incrbyfloat": incrByFloat, "flushdb": flushdbStrong,
		"incr": incrStrong(1), "incrby": incrStrong(1), "decr": incrStrong(-1), "decrby": incrStrong(-1),
		"expire": expireStrong(s, false), "pexpire": expireStrong(ms, false), "persist": persistStrong,
		"expireat": expireStrong(s, true), "pexpireat": expireStrong(ms, true),
		"ttl": ttlStrong(s, false), "pttl": ttlStrong(ms, false), "expiretime": ttlStrong(s, true), "pexpiretime": ttlStrong(ms, true),
	}
}
