package rediscopy

import (
	"context"
	"fmt"

	"github.com/gomodule/redigo/redis"
)

// maxData limits the data in one command to meshkv, which closes the connection if a whole
// command exceeds 1 MiB.
const maxData = 1<<20 - 1<<10

// copyKey copies one key. It returns redis.ErrNil if the key no longer exists.
func (c *copier) copyKey(ctx context.Context, key string) error {
	kind, err := redis.String(c.from.do(ctx, "TYPE", key))
	switch {
	case err != nil:
		return err
	case kind == "none":
		return redis.ErrNil
	case kind == "string":
		return c.copyString(ctx, key)
	case kind == "set":
		return c.copyCollection(ctx, key, collection{"SCARD", "SADD", "SSCAN", 1})
	case kind == "hash":
		return c.copyCollection(ctx, key, collection{"HLEN", "HSET", "HSCAN", 2})
	}
	return skipError(fmt.Sprintf("its type is %s; only strings, sets and hashes are copied", kind))
}

// checkSize rejects data that does not fit in one command to the destination.
func (c *copier) checkSize(size int) error {
	if c.toMeshkv && size > maxData {
		return skipError(fmt.Sprintf("too large: a command to meshkv has at most 1 MiB, and this one needs %d bytes", size))
	}
	return nil
}

func (c *copier) copyString(ctx context.Context, key string) error {
	value, err := redis.Bytes(c.from.do(ctx, "GET", key))
	if err != nil {
		return err
	}
	expires, err := c.from.deadline(ctx, key)
	if err != nil {
		return err
	}
	if err := c.checkSize(len(key) + len(value)); err != nil || c.opts.DryRun {
		return err
	}
	if expires == 0 {
		return c.write(ctx, "SET", key, value)
	}
	return c.write(ctx, "SET", key, value, "PX", millisUntil(expires))
}

func (c *copier) write(ctx context.Context, command string, args ...any) error {
	_, err := c.to.do(ctx, command, args...)
	return err
}

// A collection describes the commands for sets or for hashes.
type collection struct {
	size, add, scan string
	width           int // arguments per element
}

// copyCollection replaces a set or a hash. It reads all elements before it deletes the
// destination's key, which is safe even if both addresses lead to the same database.
func (c *copier) copyCollection(ctx context.Context, key string, kind collection) error {
	// Fail before anything is deleted if the destination does not support the type.
	if err := c.write(ctx, kind.size, key); err != nil && !rejectedWith(err, "WRONGTYPE") {
		return err
	}
	commands, err := c.readCollection(ctx, key, kind)
	if err != nil {
		return err
	}
	expires, err := c.from.deadline(ctx, key)
	if err != nil || c.opts.DryRun {
		return err
	}
	if err := c.write(ctx, "DEL", key); err != nil {
		return err
	}
	for i := 0; i < len(commands) && err == nil; i++ {
		err = c.write(ctx, kind.add, commands[i]...)
	}
	if err == nil && expires != 0 {
		err = c.write(ctx, "PEXPIRE", key, millisUntil(expires))
	}
	if concernsKey(err) { // do not leave a part of the key behind
		if err := c.write(ctx, "DEL", key); err != nil {
			return err
		}
	}
	return err
}

// readCollection returns the arguments of the commands that add all elements of a key.
func (c *copier) readCollection(ctx context.Context, key string, kind collection) (commands [][]any, err error) {
	const overhead = 16 // bytes that RESP adds to an argument
	size := 0           // of the last command
	for cursor, first := "0", true; first || cursor != "0"; first = false {
		var items []string
		if cursor, items, err = c.from.scan(ctx, kind.scan, key, cursor); err != nil {
			return nil, err
		}
		for ; len(items) >= kind.width; items = items[kind.width:] {
			n, element := 0, make([]any, kind.width)
			for i := range element {
				element[i], n = items[i], n+overhead+len(items[i])
			}
			if err := c.checkSize(len(key) + n); err != nil {
				return nil, err
			}
			if commands == nil || size+n > maxData {
				commands, size = append(commands, []any{key}), len(key)
			}
			last := &commands[len(commands)-1]
			*last, size = append(*last, element...), size+n
		}
	}
	if commands == nil {
		return nil, redis.ErrNil
	}
	return commands, nil
}
