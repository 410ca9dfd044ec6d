package redis

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
	"github.com/meshkv/meshkv/internal/model/op"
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
				to := expiryAt(expires)
				step.TTL, step.Expires = to.ttl, to.at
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
	var l collection
	defer l.scan.End()
	err := l.collect(c, string(args[1]), client.TypeSet)
	if err == nil {
		defer l.beginReply(c)()
	}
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
	return func(c *conn, args [][]byte) { c.replyCount(c.countElements(string(args[1]), t)) }
}

// countElements returns the size of the set or map at key, which must have type t. A missing
// key has no elements.
func (c *conn) countElements(key string, t client.Type) (int, error) {
	if c.api.IsStrong(c.keyspace) {
		return 0, c.needsEventual("a " + redisType(t))
	}
	switch v, err := c.view(key); {
	case isAbsent(err):
		return 0, nil
	case err == nil && v.Type != t:
		return 0, client.ErrWrongType
	default:
		return v.Len, err
	}
}

// srandmember implements SRANDMEMBER key [count]. With a negative count, elements may
// repeat.
func srandmember(c *conn, args [][]byte) {
	n := int64(1)
	if len(args) > 2 {
		var err error
		if n, err = rediscmd.ParseInteger(args[2]); err != nil || n < -maxCollected/32 {
			c.replyErr(rediscmd.ErrNotInteger)
			return
		}
	}
	switch names, err := c.randomElements(string(args[1]), int(min(max(n, -n), math.MaxInt32)), n > 0); {
	case err != nil:
		c.replyErr(err)
	case len(args) > 2:
		c.out.texts(names)
	case len(names) == 0:
		c.out.null()
	default:
		c.out.text(names[0])
	}
}

// maxSample limits the elements that a replica chooses while it blocks the keyspace's writers.
const maxSample = 4096

// randomElements chooses n elements of a set. If they must be distinct, it returns at most as
// many as the set has.
func (c *conn) randomElements(key string, n int, distinct bool) ([]string, error) {
	if 0 < n && n <= maxSample {
		// If the view fails, so does the listing below, which reports the error.
		sample := op.Sample{Count: n, Distinct: distinct}
		_, err := c.api.Call(op.WithSample(c.context(), &sample), &client.Call{Op: client.OpView, Keyspace: c.keyspace, Key: key})
		if err == nil && sample.Elements != nil {
			return sample.Elements, nil
		}
	}
	var all collection
	defer all.scan.End()
	err := all.collect(c, key, client.TypeSet)
	names := all.names
	if err != nil || len(names) == 0 {
		return nil, err
	}
	if distinct {
		rand.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		return names[:min(len(names), n)], nil
	}
	var some collection
	for range n {
		if err := some.add(names[rand.IntN(len(names))], nil); err != nil {
			return nil, err
		}
	}
	return some.names, nil
}

func sunion(c *conn, args [][]byte) {
	var union collection
	defer union.scan.End()
	seen := make(map[string]bool)
	for _, key := range args[1:] {
		err := readElements(c, &union, string(key), client.TypeSet, client.ElementsOptions{}, func(e *client.Element) error {
			if seen[e.Path[0]] {
				return nil
			}
			seen[e.Path[0]] = true
			return union.add(e.Path[0], nil)
		})
		if err != nil {
			c.replyErr(err)
			return
		}
	}
	c.replySet(union.names, nil)
}

func sinter(c *conn, args [][]byte) { c.replySet(c.filterSets(args[1:], true)) }

func sdiff(c *conn, args [][]byte) { c.replySet(c.filterSets(args[1:], false)) }

// A sizedSet is the key of a set and its number of elements.
type sizedSet struct {
	key  string
	size int
}

// filterSets returns the elements of the first set that are in all of the other sets if
// intersect is true, and otherwise those that are in none of them.
func (c *conn) filterSets(keys [][]byte, intersect bool) ([]string, error) {
	sets := make([]sizedSet, len(keys))
	for i, key := range keys {
		size, err := c.countElements(string(key), client.TypeSet)
		if err != nil {
			return nil, err
		}
		sets[i] = sizedSet{string(key), size}
	}
	if intersect {
		slices.SortStableFunc(sets, func(a, b sizedSet) int { return cmp.Compare(a.size, b.size) })
	}
	var first collection
	defer first.scan.End()
	if err := first.collect(c, sets[0].key, client.TypeSet); err != nil {
		return nil, err
	}
	names := first.names
	for _, set := range sets[1:] {
		found, err := c.findElements(set, names)
		if err != nil {
			return nil, err
		}
		names = slices.DeleteFunc(names, func(name string) bool { return found[name] != intersect })
	}
	return names, nil
}

// lookupCost is the cost of looking up one element, in elements listed. It is high enough for a
// lookup that is forwarded to another node.
const lookupCost = 64

// findElements reports for each of names whether set contains it.
func (c *conn) findElements(set sizedSet, names []string) (map[string]bool, error) {
	found := make(map[string]bool, len(names))
	if len(names) <= set.size/lookupCost {
		for _, name := range names {
			e, err := c.element(set.key, client.TypeSet, name)
			if err != nil {
				return nil, err
			}
			found[name] = e != nil
		}
		return found, nil
	}
	for _, name := range names {
		found[name] = false
	}
	return found, c.elements(set.key, client.TypeSet, client.ElementsOptions{}, func(e *client.Element) error {
		if _, wanted := found[e.Path[0]]; wanted {
			found[e.Path[0]] = true
		}
		return nil
	})
}
