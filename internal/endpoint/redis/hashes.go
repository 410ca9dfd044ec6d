package redis

import (
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// hset implements HSET, which replies with the number of new fields, and HMSET, which
// replies OK.
func hset(c *conn, args [][]byte) {
	name := strings.ToLower(string(args[0]))
	if len(args)%2 != 0 {
		c.replyErr(rediscmd.ArityError(name))
		return
	}
	var fields, values [][]byte
	for i := 2; i < len(args); i += 2 {
		fields, values = append(fields, args[i]), append(values, args[i+1])
	}
	n, err := c.changeElements(string(args[1]), client.TypeMap, client.VerbMapPut, fields, values)
	if name == "hmset" {
		c.replyOK(err)
		return
	}
	c.replyCount(n, err)
}

func hdel(c *conn, args [][]byte) {
	n, err := c.changeElements(string(args[1]), client.TypeMap, client.VerbMapRemove, args[2:], nil)
	c.replyCount(n, err)
}

// field returns the value of a hash field, or client.ErrNotFound.
func (c *conn) field(key, name []byte) ([]byte, error) {
	e, err := c.element(string(key), client.TypeMap, string(name))
	if err != nil {
		return nil, err
	}
	if e == nil {
		return nil, client.ErrNotFound
	}
	return e.Value, nil
}

func hget(c *conn, args [][]byte) { c.replyValue(c.field(args[1], args[2])) }

func hmget(c *conn, args [][]byte) {
	c.replyValues(args[2:], func(name []byte) ([]byte, error) { return c.field(args[1], name) })
}

func hexists(c *conn, args [][]byte) {
	e, err := c.element(string(args[1]), client.TypeMap, string(args[2]))
	c.replyBool(e != nil, err)
}

func hstrlen(c *conn, args [][]byte) {
	value, err := c.field(args[1], args[2])
	if err == client.ErrNotFound {
		err = nil
	}
	c.replyCount(len(value), err)
}

func hgetall(c *conn, args [][]byte) {
	var l collection
	defer l.scan.End()
	if err := l.collect(c, string(args[1]), client.TypeMap); err != nil {
		c.replyErr(err)
		return
	}
	defer l.beginReply(c)()
	c.out.dictionary(len(l.names))
	for i, name := range l.names {
		c.out.text(name)
		c.out.bulk(l.values[i])
	}
}

func hkeys(c *conn, args [][]byte) {
	var l collection
	defer l.scan.End()
	err := readElements(c, &l, string(args[1]), client.TypeMap, client.ElementsOptions{}, func(e *client.Element) error {
		if len(e.Path) > 1 {
			return nil
		}
		return l.add(e.Path[0], nil)
	})
	if err != nil {
		c.replyErr(err)
		return
	}
	defer l.beginReply(c)()
	c.out.texts(l.names)
}

func hvals(c *conn, args [][]byte) {
	var l collection
	defer l.scan.End()
	if err := l.collect(c, string(args[1]), client.TypeMap); err != nil {
		c.replyErr(err)
		return
	}
	defer l.beginReply(c)()
	c.out.array(len(l.values))
	for _, value := range l.values {
		c.out.bulk(value)
	}
}
