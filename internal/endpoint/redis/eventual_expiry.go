package redis

import (
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A keyExpiry describes when a key expires.
type keyExpiry struct {
	found   bool
	kind    client.Type
	expires time.Time // zero if the key does not expire
	// perElement is set if the expiry is that of the first element of a set or hash.
	// Version 0.2 stored a key's expiry in each of its elements.
	perElement bool
}

// expiry returns when key expires.
func (c *conn) expiry(key string) (k keyExpiry, err error) {
	e, found, err := c.entryOf(key)
	k = keyExpiry{found: found, kind: e.Type, expires: e.Expires}
	if err == nil && k.expires.IsZero() && (k.kind == client.TypeSet || k.kind == client.TypeMap) {
		k.expires, err = c.elementExpiry(key, k.kind)
		k.perElement = !k.expires.IsZero()
	}
	return k, err
}

// elementExpiry returns when the first element of a set or map expires by a TTL of its
// own.
func (c *conn) elementExpiry(key string, t client.Type) (expires time.Time, err error) {
	err = c.elements(key, t, client.ElementsOptions{Limit: 1}, func(e *client.Element) error {
		expires = e.Expires
		return nil
	})
	return expires, err
}

// ttl returns the handler of TTL and PTTL. If the argument at is true, it returns the
// handler of EXPIRETIME and PEXPIRETIME instead.
func ttl(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		k, err := c.expiry(string(args[1]))
		switch {
		case err != nil:
			c.replyErr(err)
		case !k.found:
			c.out.integer(-2)
		case k.expires.IsZero():
			c.out.integer(-1)
		case at:
			c.out.integer(k.expires.UnixMilli() / unit.Milliseconds())
		default:
			c.out.integer(int64((remainingTTL(k.expires) + unit/2) / unit))
		}
	}
}

// An expiryCondition holds the options of EXPIRE. The node evaluates them on its own
// replica.
type expiryCondition struct{ nx, xx, gt, lt bool }

func parseExpiryCondition(args [][]byte) (o expiryCondition, err error) {
	for _, arg := range args {
		switch strings.ToLower(string(arg)) {
		case "nx":
			o.nx = true
		case "xx":
			o.xx = true
		case "gt":
			o.gt = true
		case "lt":
			o.lt = true
		default:
			return o, errorf("Unsupported option %.64s", arg)
		}
	}
	switch {
	case o.nx && (o.xx || o.gt || o.lt):
		return o, errorf("NX and XX, GT or LT options at the same time are not compatible")
	case o.gt && o.lt:
		return o, errorf("GT and LT options at the same time are not compatible")
	}
	return o, nil
}

// allows reports whether a key that expires at old may get a deadline that is ttl from
// now. A zero old means never.
func (o expiryCondition) allows(old time.Time, ttl time.Duration) bool {
	if old.IsZero() {
		return !o.xx && !o.gt
	}
	was, next := old.UnixMilli(), time.Now().Add(ttl).UnixMilli()
	return !o.nx && !(o.gt && next <= was) && !(o.lt && next >= was)
}

// expire returns the handler of EXPIRE and PEXPIRE. If the argument at is true, it
// returns the handler of EXPIREAT and PEXPIREAT instead.
func expire(unit time.Duration, at bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		only, err := parseExpiryCondition(args[3:])
		n, ok := parseInteger(args[2])
		if err == nil && !ok {
			err = errorf(textNoInteger)
		}
		var l expiryOption
		if err == nil {
			err = l.set(n, unit, at, strings.ToLower(string(args[0])))
		}
		var done bool
		if err == nil {
			done, err = c.expire(string(args[1]), l, only)
		}
		c.replyBool(done, err)
	}
}

func persist(c *conn, args [][]byte) {
	done, err := c.expire(string(args[1]), expiryOption{}, expiryCondition{xx: true})
	c.replyBool(done, err)
}

// expire gives key the expiry l, if the key exists and the condition holds.
func (c *conn) expire(key string, l expiryOption, only expiryCondition) (done bool, err error) {
	err = c.lock(c.server.locks.stripe(key), func() error {
		k, err := c.expiry(key)
		if err != nil || !k.found || !only.allows(k.expires, l.ttl) {
			return err
		}
		done, err = c.setExpiry(key, k, l)
		return err
	})
	return done && err == nil, err
}

// setExpiry changes the expiry of key from k to l, and reports whether the key still
// existed. The caller must hold the key's lock.
func (c *conn) setExpiry(key string, k keyExpiry, l expiryOption) (bool, error) {
	if l.past {
		return c.remove(key)
	}
	step := client.Change{Verb: client.VerbExpire, Key: key, TTL: l.ttl}
	if l.ttl == 0 {
		step.Verb = client.VerbPersist
	}
	r, err := c.call(&client.Call{Op: client.OpUpdate, Steps: []client.Change{step}})
	switch {
	case needsUpgrade(err):
		return true, c.expireByRewriting(key, k.kind, l.ttl)
	case err == nil && k.perElement:
		err = c.rewriteElements(key, k.kind, 0) // from now on, the elements expire with the key
	}
	return !r.Version.IsZero(), err
}

// getex implements GETEX key [EX seconds | PX milliseconds | EXAT time | PXAT time |
// PERSIST].
func getex(c *conn, args [][]byte) {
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
	key := string(args[1])
	var e client.Entry
	err := c.lock(c.server.locks.stripe(key), func() (err error) {
		if e, err = c.getString(key); err != nil || persist && e.Expires.IsZero() {
			return err
		}
		_, err = c.setExpiry(key, keyExpiry{found: true, kind: e.Type, expires: e.Expires}, l)
		return err
	})
	c.replyValue(e.Value, err)
}
