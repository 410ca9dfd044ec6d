package redis

import (
	"context"
	"errors"
	"strings"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// maxSubscriptions limits the subscriptions of one connection, each of which is a
// watch.
const maxSubscriptions = 64

// subscriptions holds a connection's keyspace notification subscriptions. Only the
// connection's goroutine modifies it.
type subscriptions struct {
	all map[subscription]func() // each func stops its subscription and waits for it
}

// A subscription is a channel, or a pattern of channels.
type subscription struct {
	name    string
	pattern bool
}

func (s *subscriptions) close() {
	for _, stop := range s.all {
		stop()
	}
}

// count returns the number of channel and pattern subscriptions together, as SUBSCRIBE
// replies report it.
func (s *subscriptions) count() int { return len(s.all) }

const (
	keyspacePrefix   = "__keyspace@" // channel __keyspace@DB__:KEY; the message is the event
	keyeventPrefix   = "__keyevent@" // channel __keyevent@DB__:EVENT; the message is the key
	channelSeparator = "__:"
)

// parts works out what the subscription has to watch. prefix is the channel name, or
// the part of the pattern before its first wildcard. database is the database that
// prefix names, or "" if it names none. key is the key prefix that prefix implies, or
// "" if the subscription can match any key.
func (s subscription) parts() (prefix, database, key string) {
	prefix = s.name
	if s.pattern {
		prefix, _ = rediscmd.Literal(s.name)
	}
	for _, family := range []string{keyspacePrefix, keyeventPrefix} {
		if rest, ok := strings.CutPrefix(prefix, family); ok {
			if db, name, ok := strings.Cut(rest, channelSeparator); ok {
				if database = db; family == keyspacePrefix {
					key = name
				}
			}
		}
	}
	return prefix, database, key
}

// canMatchNotification reports whether any notification channel starts with prefix.
func canMatchNotification(prefix string) bool {
	for _, family := range []string{keyspacePrefix, keyeventPrefix} {
		if n := min(len(prefix), len(family)); prefix[:n] == family[:n] {
			return true
		}
	}
	return false
}

func subscribe(pattern bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		kind := "subscribe"
		if pattern {
			kind = "psubscribe"
		}
		for _, name := range args[1:] {
			s := subscription{string(name), pattern}
			begin, err := c.subscribe(s)
			if err != nil {
				c.replyErr(err)
				return
			}
			c.out.push(3)
			c.out.text(kind)
			c.out.text(s.name)
			c.out.integer(int64(c.subs.count()))
			if c.quit = c.quit || c.flush() != nil; begin != nil { // start notifications only after the reply has been sent
				close(begin)
			}
		}
	}
}

// subscribe prepares a subscription, and returns a channel that the caller must close
// to start it. The channel is nil if the subscription already exists.
func (c *conn) subscribe(s subscription) (begin chan struct{}, err error) {
	if _, known := c.subs.all[s]; known {
		return nil, nil
	}
	prefix, database, key := s.parts()
	if !canMatchNotification(prefix) {
		return nil, errorf("this server sends only keyspace notifications: subscribe to %s0%s* or %s0%s*", keyspacePrefix, channelSeparator, keyeventPrefix, channelSeparator)
	}
	if len(c.subs.all) == maxSubscriptions {
		return nil, errorf("too many subscriptions: a connection has at most %d subscriptions", maxSubscriptions)
	}
	keyspace, shown := c.keyspace, c.database()
	if database != "" && database != shown {
		shown = database
		if keyspace, _, err = c.server.keyspaceOf(database); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	w, err := c.api.Watch(ctx, &client.Call{Op: client.OpWatch, Keyspace: keyspace, Key: key, Watch: &client.WatchOptions{UpdatesOnly: true}})
	if err != nil {
		cancel()
		return nil, err
	}
	if c.subs.all == nil {
		c.subs.all = make(map[subscription]func())
	}
	begin = make(chan struct{})
	var running sync.WaitGroup
	n := notifier{conn: c, to: s, keys: keyspacePrefix + shown + channelSeparator, events: keyeventPrefix + shown + channelSeparator, v3: c.out.v3}
	running.Go(func() {
		defer w.Close()
		<-begin
		if err := n.run(ctx, w); ctx.Err() == nil {
			c.server.opts.Logger.Debug("redis subscription ended", "err", err)
			c.net.Close() // disconnect, so that the client resubscribes
		}
	})
	c.subs.all[s] = func() {
		cancel()
		running.Wait()
	}
	return begin, nil
}

// A notifier sends the events of a watch to one subscription.
type notifier struct {
	conn         *conn
	to           subscription
	keys, events string // channel name prefixes: __keyspace@DB__: and __keyevent@DB__:
	v3           bool
}

var errMissed = errors.New("the subscriber has missed notifications")

// run sends notifications until ctx is done or the subscription can no longer be complete.
func (n *notifier) run(ctx context.Context, w client.Watch) error {
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			return err
		}
		switch ev.Type {
		case client.EventResync:
			n.conn.server.metrics.missed.Inc()
			return errMissed
		case client.EventPut, client.EventDelete:
			for _, what := range eventNames(&ev) {
				if err := n.send(ev.Entry.Key, what); err != nil {
					return err
				}
			}
		}
	}
}

// eventNames returns the Redis event names for ev.
func eventNames(ev *client.Event) []string {
	if ev.Type == client.EventDelete {
		if ev.Reason == client.ReasonExpired {
			return []string{"expired"}
		}
		return []string{"del"}
	}
	if ev.Prev != nil && ev.Prev.Version == ev.Entry.Version && !ev.Prev.Expires.Equal(ev.Entry.Expires) {
		if ev.Entry.Expires.IsZero() {
			return []string{"persist"}
		}
		return []string{"expire"}
	}
	switch ev.Entry.Type {
	case client.TypeRegister:
		if !ev.Entry.Expires.IsZero() {
			return []string{"set", "expire"}
		}
		return []string{"set"}
	case client.TypeCounter:
		return []string{"incrby"}
	case client.TypeSet:
		return []string{"sadd"}
	case client.TypeMap:
		return []string{"hset"}
	}
	return []string{string(ev.Entry.Type)}
}

func (n *notifier) send(key, what string) error {
	for _, m := range [...]struct{ channel, text string }{{n.keys + key, what}, {n.events + what, key}} {
		if n.to.pattern && !rediscmd.Match(n.to.name, m.channel) || !n.to.pattern && n.to.name != m.channel {
			continue
		}
		out := reply{v3: n.v3}
		if n.to.pattern {
			out.push(4)
			out.text("pmessage")
			out.text(n.to.name)
		} else {
			out.push(3)
			out.text("message")
		}
		out.text(m.channel)
		out.text(m.text)
		n.conn.server.metrics.notifications.Inc()
		if err := n.conn.write(out.b); err != nil {
			return err
		}
	}
	return nil
}

func unsubscribe(pattern bool) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		kind := "unsubscribe"
		if pattern {
			kind = "punsubscribe"
		}
		var names []string
		for _, name := range args[1:] {
			names = append(names, string(name))
		}
		if len(args) == 1 {
			for s := range c.subs.all {
				if s.pattern == pattern {
					names = append(names, s.name)
				}
			}
		}
		for _, name := range names {
			s := subscription{name, pattern}
			if stop := c.subs.all[s]; stop != nil {
				stop()
				delete(c.subs.all, s)
			}
			c.out.push(3)
			c.out.text(kind)
			c.out.text(name)
			c.out.integer(int64(c.subs.count()))
		}
		if len(names) == 0 {
			c.out.push(3)
			c.out.text(kind)
			c.out.null()
			c.out.integer(int64(c.subs.count()))
		}
	}
}
