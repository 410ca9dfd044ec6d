package redis

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// maxCursors is how many SCAN cursors a server remembers. The oldest is evicted first.
const maxCursors = 16_384

// cursors maps the numeric cursors that Redis clients expect to positions in the order
// of keys or elements.
type cursors struct {
	mu        sync.Mutex // protects the fields below
	positions map[uint64]string
	order     []uint64 // ring buffer of cursors, in order of creation
	next      int      // index in order of the next cursor to evict
}

// put returns a new cursor for a position. Cursors are random, so that if a client
// takes one to another node, that node rejects it instead of confusing it with one of
// its own.
func (c *cursors) put(position string) uint64 {
	n := rand.Uint64N(1<<53-1) + 1 // below 2^53, because some clients store it as a float
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.positions == nil {
		c.positions = make(map[uint64]string)
	}
	if len(c.order) < maxCursors {
		c.order = append(c.order, n)
	} else {
		delete(c.positions, c.order[c.next])
		c.order[c.next] = n
		c.next = (c.next + 1) % maxCursors
	}
	c.positions[n] = position
	return n
}

// get returns the position for a client's cursor. Cursor 0 is the start.
func (c *cursors) get(text []byte) (string, error) {
	n, err := strconv.ParseUint(string(text), 10, 64)
	if err != nil {
		return "", errorf("invalid cursor")
	}
	if n == 0 {
		return "", nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	position, ok := c.positions[n]
	if !ok {
		return "", errorf("invalid cursor: it is from another node, or too old. Restart the scan with cursor 0")
	}
	return position, nil
}

// scanOptions are the options of SCAN, SSCAN and HSCAN.
type scanOptions struct {
	pattern string
	count   int
	kind    string // TYPE
	keys    bool   // NOVALUES
}

// maxScan bounds COUNT.
const maxScan = 10_000

func parseScan(args [][]byte) (o scanOptions, err error) {
	o = scanOptions{pattern: "*", count: 10}
	for i := 0; i < len(args); i++ {
		word := strings.ToLower(string(args[i]))
		if word == "novalues" {
			o.keys = true
			continue
		}
		if i++; i == len(args) {
			return o, rediscmd.ErrSyntax
		}
		switch word {
		case "match":
			o.pattern = string(args[i])
		case "type":
			o.kind = strings.ToLower(string(args[i]))
		case "count":
			n, err := rediscmd.ParseInteger(args[i])
			if err != nil {
				return o, err
			}
			if n < 1 {
				return o, rediscmd.ErrSyntax
			}
			o.count = int(min(n, maxScan))
		default:
			return o, rediscmd.ErrSyntax
		}
	}
	return o, nil
}

// replyCursor starts the reply to a SCAN with the next cursor. The array of items must follow.
// An empty position ends the scan.
func (c *conn) replyCursor(position string) {
	next := uint64(0)
	if position != "" {
		next = c.server.cursors.put(position)
	}
	c.out.array(2)
	c.out.text(strconv.FormatUint(next, 10))
}

func scan(c *conn, args [][]byte) {
	after, err := c.server.cursors.get(args[1])
	var o scanOptions
	if err == nil {
		o, err = parseScan(args[2:])
	}
	if err != nil {
		c.replyErr(err)
		return
	}
	prefix, _ := rediscmd.Literal(o.pattern)
	r, err := c.call(&client.Call{Op: client.OpList, Key: prefix, List: &client.ListOptions{KeysOnly: true, Limit: o.count, After: after}})
	if err != nil {
		c.replyErr(err)
		return
	}
	keys := make([]string, 0, len(r.Entries))
	for i := range r.Entries {
		if e := &r.Entries[i]; rediscmd.Match(o.pattern, e.Key) && (o.kind == "" || o.kind == redisType(e.Type)) {
			keys = append(keys, e.Key)
		}
	}
	position := ""
	if r.More || len(r.Entries) == o.count {
		position = r.Entries[len(r.Entries)-1].Key
	}
	c.replyCursor(position)
	c.out.texts(keys)
}

// scanElements returns the handler of SSCAN or HSCAN.
func scanElements(t client.Type) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		after, err := c.server.cursors.get(args[2])
		var o scanOptions
		if err == nil {
			o, err = parseScan(args[3:])
		}
		var l collection
		defer l.scan.End()
		withValues := t == client.TypeMap && !o.keys
		var position string
		if err == nil {
			n := 0
			err = readElements(c, &l, string(args[1]), t, client.ElementsOptions{After: client.Position(after), Limit: o.count}, func(e *client.Element) error {
				if n++; n == o.count {
					position = string(e.Position)
				}
				if len(e.Path) > 1 || !rediscmd.Match(o.pattern, e.Path[0]) {
					return nil
				}
				var value []byte
				if withValues {
					value = e.Value
				}
				l.append(e.Path[0], value) // COUNT limits the reply, rather than maxCollected
				return nil
			})
		}
		if err != nil {
			c.replyErr(err)
			return
		}
		defer l.beginReply(c)()
		c.replyCursor(position)
		if !withValues {
			c.out.texts(l.names)
			return
		}
		c.out.array(2 * len(l.names))
		for i, name := range l.names {
			c.out.text(name)
			c.out.bulk(l.values[i])
		}
	}
}

func keysLike(c *conn, args [][]byte) {
	pattern := string(args[1])
	prefix, _ := rediscmd.Literal(pattern)
	var l collection
	defer l.scan.End()
	err := c.keysUnder(&l, prefix, func(e *client.Entry) error {
		if !rediscmd.Match(pattern, e.Key) {
			return nil
		}
		return l.add(e.Key, nil)
	})
	if err != nil {
		c.replyErr(err)
		return
	}
	defer l.beginReply(c)()
	c.out.texts(l.names)
}
