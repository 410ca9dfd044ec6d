package redis

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// databases is the number of numbered databases. Any other keyspace can be selected by
// name.
const databases = len(Options{}.Strong)

// keyspace returns the keyspace of a numbered database.
func (o *Options) keyspace(number int) string {
	name := o.Keyspace
	if name == "" {
		name = DefaultKeyspace
	}
	if number == 0 {
		return name
	}
	return name + "-" + strconv.Itoa(number)
}

// StrongKeyspaces returns the keyspaces of the databases in o.Strong. List them in the
// node's Config.StrongKeyspaces to have the node create them on first use.
func (o Options) StrongKeyspaces() (names []string) {
	for n, strong := range o.Strong {
		if strong {
			names = append(names, o.keyspace(n))
		}
	}
	return names
}

// keyspaceOf resolves a database, given as a number or as a keyspace name. In the
// second case, number is -1.
func (s *Server) keyspaceOf(database string) (keyspace string, number int, err error) {
	if n, err := strconv.Atoi(database); err == nil {
		if n < 0 || n >= databases {
			return "", 0, errorf("DB index is out of range")
		}
		return s.opts.keyspace(n), n, nil
	}
	if err := client.CheckKeyspaceAddress(database); err != nil {
		return "", 0, errorf("%s", err)
	}
	return database, -1, nil
}

func selectDB(c *conn, args [][]byte) {
	keyspace, n, err := c.server.keyspaceOf(string(args[1]))
	if err == nil && len(c.watched.guards) > 0 && keyspace != c.keyspace {
		err = errorf("cannot switch keyspaces while keys of %s are watched, because a transaction covers one keyspace: UNWATCH them first", c.keyspace)
	}
	if err != nil {
		c.replyErr(err)
		return
	}
	c.selectKeyspace(keyspace, n)
	c.out.ok()
}

func (c *conn) selectKeyspace(keyspace string, number int) {
	c.keyspace, c.db = keyspace, number
	c.declared = number >= 0 && c.server.opts.Strong[number]
}

// database returns the selected database as the client named it: a number or a keyspace
// name.
func (c *conn) database() string {
	if c.db < 0 {
		return c.keyspace
	}
	return strconv.Itoa(c.db)
}

// strong reports whether the selected keyspace is strong.
func (c *conn) strong() bool { return c.api.IsStrong(c.keyspace) }

// checkMode returns an error if the selected database is declared strong, but its keyspace
// is not. Serving it would silently give clients weaker guarantees than they rely on.
func (c *conn) checkMode() error {
	if !c.declared || c.strong() {
		return nil
	}
	err := fmt.Errorf("database %d is declared strong, but its keyspace %s is eventual, probably because it was used before, or at an agent with another --redis-strong. "+
		"Give --redis-strong the same value on all agents, without database %[1]d, which then keeps its keys. "+
		"If they must be strong, declare an unused database on all agents, and copy them there with 'meshkv copy-redis FROM TO'", c.db, c.keyspace)
	c.warn("rejected a Redis command", "err", err)
	return err
}

// needsStrong returns the error for a command that eventual keyspaces do not support. It
// also logs a warning, because lock libraries often take the error to mean that the lock
// is held, and retry forever without showing it.
func (c *conn) needsStrong(what string) error {
	if err := c.api.RequireAnyPermission(); err != nil {
		return err
	}
	c.warn("rejected a Redis command that needs a strong keyspace; declare a strong database with --redis-strong, and select it by number in the client", "command", what)
	return errorf("%s needs a strong keyspace, and %s is eventual: its nodes do not coordinate writes. "+
		"Start the agents with --redis-strong N, where N is an unused database number, and connect to redis://HOST/N or use SELECT N", what, c.keyspace)
}

// warnInterval is the minimum time between two warnings with the same message.
const warnInterval = time.Minute

// warn logs a warning about the connection, unless the server has just logged the same
// message.
func (c *conn) warn(message string, attrs ...any) {
	s := c.server
	s.mu.Lock()
	due := time.Since(s.warned[message]) >= warnInterval
	if due {
		s.warned[message] = time.Now()
	}
	s.mu.Unlock()
	if due {
		s.opts.Logger.Warn(message, append(attrs, "keyspace", c.keyspace, "peer", c.net.RemoteAddr().String())...)
	}
}

// flushall implements FLUSHALL. It flushes the numbered databases one after another, and
// leaves all other keyspaces alone.
func flushall(c *conn, args [][]byte) {
	if err := rediscmd.CheckFlushMode(args[1:]); err != nil {
		c.replyErr(err)
		return
	}
	defer c.selectKeyspace(c.keyspace, c.db)
	err := c.api.RequireAnyPermission()
	for n := 0; n < databases && err == nil; n++ {
		c.selectKeyspace(c.server.opts.keyspace(n), n)
		if err = c.flushIfExists(); err != nil {
			err = fmt.Errorf("flush database %d: %w", n, err)
		}
	}
	c.replyOK(err)
}

// flushIfExists deletes all keys of the selected database. The client needs no permission
// for a database that does not exist.
func (c *conn) flushIfExists() error {
	switch _, err := c.server.api.Call(c.context(), &client.Call{Op: client.OpInfo, Keyspace: c.keyspace}); {
	case errors.Is(err, client.ErrNotFound):
		return nil
	case err != nil:
		return err
	case c.strong():
		return c.flushStrong()
	}
	return c.flushEventual()
}
