package redis

import (
	"cmp"
	"math"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/program"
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

// ttl implements TTL, PTTL, EXPIRETIME and PEXPIRETIME.
func ttl(c *conn, args [][]byte) {
	switch k, err := c.expiry(string(args[1])); {
	case err != nil:
		c.replyErr(err)
	case !k.found:
		c.out.integer(-2)
	case k.expires.IsZero():
		c.out.integer(-1)
	default:
		expires := k.expires.UnixMilli()
		now := min(nowMillis(), expires-1) // the key still exists, so it has time left
		c.out.integer(rediscmd.FormatExpiry(c.server.lookup(args[0]).name, expires, now))
	}
}

// A newExpiry is the expiry that a command gives a key.
type newExpiry struct {
	ttl  time.Duration // 0 means no expiry, unless past is set
	at   time.Time     // if not zero, the exact time, which ttl approximates for older nodes
	past bool          // the expiry time has already passed
}

// expiryAt returns the expiry at time t, or no expiry if t is zero.
func expiryAt(t time.Time) newExpiry {
	if t.IsZero() {
		return newExpiry{}
	}
	e := newExpiry{ttl: min(max(time.Until(t), time.Millisecond), maxTTL)}
	if t.Before(time.Unix(0, math.MaxInt64)) { // a call cannot encode a time after the year 2262
		e.at = t
	}
	return e
}

// putChange returns the change that writes a string with the expiry e.
func (e newExpiry) putChange(key string, value []byte) client.Change {
	return client.Change{Verb: client.VerbPut, Key: key, Value: value, TTL: e.ttl, Expires: e.at, HideSiblings: e.ttl != 0}
}

// maxTTL is the longest TTL in an eventual keyspace: about 292 years, which is what a
// time.Duration can hold.
const maxTTL = math.MaxInt64 / time.Millisecond * time.Millisecond

// resolveExpiry converts the expiry that a command specifies. It shortens a TTL to maxTTL,
// because applications use far later times to mean "never".
func resolveExpiry(e program.Expiry) newExpiry {
	switch e.Kind {
	case program.After:
		return newExpiry{ttl: time.Duration(min(e.Millis, maxTTL.Milliseconds())) * time.Millisecond, past: e.Millis == 0}
	case program.At:
		if e.Millis <= nowMillis() {
			return newExpiry{past: true}
		}
		return expiryAt(time.UnixMilli(e.Millis))
	}
	return newExpiry{}
}

// satisfies reports whether a key that expires at old may get the expiry e under the options
// of EXPIRE. A zero old means never.
func (e newExpiry) satisfies(when program.When, old time.Time) bool {
	holds := program.WhenExpiring
	switch was, next := old.UnixMilli(), cmp.Or(e.at, time.Now().Add(e.ttl)).UnixMilli(); {
	case old.IsZero():
		holds = program.WhenPermanent | program.WhenEarlier
	case next > was:
		holds |= program.WhenLater
	case next < was:
		holds |= program.WhenEarlier
	}
	return when&^holds == 0
}

// expire implements EXPIRE, PEXPIRE, EXPIREAT and PEXPIREAT.
func expire(c *conn, args [][]byte) {
	e, when, err := rediscmd.ParseExpire(c.server.lookup(args[0]).name, args[2:])
	if err != nil {
		c.replyErr(err)
		return
	}
	c.replyBool(c.expire(string(args[1]), resolveExpiry(e), when))
}

func persist(c *conn, args [][]byte) {
	c.replyBool(c.expire(string(args[1]), newExpiry{}, program.WhenExpiring))
}

// expire gives key a new expiry, if the key exists and the condition holds in the replica
// that this node reads.
func (c *conn) expire(key string, to newExpiry, when program.When) (done bool, err error) {
	err = c.lock(c.server.locks.stripe(key), func() error {
		k, err := c.expiry(key)
		if err != nil || !k.found || !to.satisfies(when, k.expires) {
			return err
		}
		done, err = c.setExpiry(key, k, to)
		return err
	})
	return done && err == nil, err
}

// setExpiry changes the expiry of key, which is now k, and reports whether the key still
// existed. The caller must hold the key's lock.
func (c *conn) setExpiry(key string, k keyExpiry, to newExpiry) (bool, error) {
	if to.past {
		return c.remove(key)
	}
	step := client.Change{Verb: client.VerbExpire, Key: key, TTL: to.ttl, Expires: to.at}
	if to.ttl == 0 {
		step.Verb = client.VerbPersist
	}
	r, err := c.call(&client.Call{Op: client.OpUpdate, Steps: []client.Change{step}})
	switch {
	case needsUpgrade(err):
		return true, c.expireByRewriting(key, k.kind, to)
	case err == nil && k.perElement:
		err = c.rewriteElements(key, k.kind, newExpiry{}) // from now on, the elements expire with the key
	}
	return !r.Version.IsZero(), err
}

func getex(c *conn, args [][]byte) {
	if len(args) == 2 {
		get(c, args)
		return
	}
	option, err := rediscmd.ParseGetex(args[2:])
	if err != nil {
		c.replyErr(err)
		return
	}
	key := string(args[1])
	var e client.Entry
	err = c.lock(c.server.locks.stripe(key), func() (err error) {
		if e, err = c.getString(key); err != nil || option.Kind == program.Never && e.Expires.IsZero() {
			return err
		}
		_, err = c.setExpiry(key, keyExpiry{found: true, kind: e.Type, expires: e.Expires}, resolveExpiry(option))
		return err
	})
	c.replyValue(e.Value, err)
}
