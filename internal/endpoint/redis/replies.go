package redis

import (
	"errors"

	"github.com/meshkv/meshkv/client"
)

// replyValue replies with a string, with null if err is ErrNotFound, or with err.
func (c *conn) replyValue(value []byte, err error) {
	switch {
	case err == nil:
		c.out.bulk(value)
	case errors.Is(err, client.ErrNotFound):
		c.out.null()
	default:
		c.replyErr(err)
	}
}

// replyOK replies OK, or with err.
func (c *conn) replyOK(err error) {
	if err != nil {
		c.replyErr(err)
		return
	}
	c.out.ok()
}

// replyBool replies 1 or 0, or with err.
func (c *conn) replyBool(is bool, err error) {
	if err != nil {
		c.replyErr(err)
		return
	}
	c.out.boolean(is)
}

// replyCount replies with n, or with err.
func (c *conn) replyCount(n int, err error) {
	if err != nil {
		c.replyErr(err)
		return
	}
	c.out.integer(int64(n))
}

// replyValues replies with an array that holds the result of get for each name, or null
// if it is not found.
func (c *conn) replyValues(names [][]byte, get func(name []byte) ([]byte, error)) {
	var l collection
	defer l.scan.End()
	for _, name := range names {
		if err := l.awaitTurn(c); err != nil {
			c.replyErr(err)
			return
		}
		value, err := get(name)
		if isAbsent(err) {
			value, err = nil, nil
		} else if err == nil && value == nil {
			value = []byte{}
		}
		if err == nil {
			err = l.add("", value)
		}
		if err != nil {
			c.replyErr(err)
			return
		}
	}
	defer l.beginReply(c)()
	c.out.array(len(l.values))
	for _, value := range l.values {
		if value == nil {
			c.out.null()
			continue
		}
		c.out.bulk(value)
	}
}
