package redis

import (
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/redis/rediscmd"
)

// maxTrackedKeyspaces limits the keyspaces from which one connection caches keys.
const maxTrackedKeyspaces = 64

// trackingOptions are the options of CLIENT TRACKING ON.
type trackingOptions struct {
	optIn, optOut bool     // CLIENT CACHING decides which reads are tracked
	broadcast     bool     // report all changes under prefixes, whatever the client has read
	prefixes      []string // only with broadcast
}

// tracking is the state of client-side caching on a connection. The connection's
// goroutine owns it.
type tracking struct {
	trackingOptions
	out       *invalidator
	exception bool                   // CLIENT CACHING applies to the next command or transaction
	trackers  map[string]*tracker    // by keyspace; unless broadcast
	followers map[string][]*follower // by keyspace, one per prefix; if broadcast
}

func parseTracking(args [][]byte) (o trackingOptions, err error) {
	for i := 0; i < len(args); i++ {
		switch word := strings.ToLower(string(args[i])); {
		case word == "optin":
			o.optIn = true
		case word == "optout":
			o.optOut = true
		case word == "bcast":
			o.broadcast = true
		case word == "noloop": // an optimization that a server may omit: an extra invalidation is harmless
		case word == "prefix" && i+1 < len(args):
			i++
			o.prefixes = append(o.prefixes, string(args[i]))
		case word == "redirect":
			return o, errorf("CLIENT TRACKING does not support REDIRECT. Use RESP3 (HELLO 3), which delivers invalidations on the same connection")
		default:
			return o, rediscmd.ErrSyntax
		}
	}
	switch {
	case len(o.prefixes) > 0 && !o.broadcast:
		return o, errorf("PREFIX option requires BCAST mode to be enabled")
	case o.broadcast && (o.optIn || o.optOut):
		return o, errorf("OPTIN and OPTOUT are not compatible with BCAST")
	case o.optIn && o.optOut:
		return o, errorf("You can't use both OPTIN and OPTOUT")
	case o.broadcast && len(o.prefixes) == 0:
		o.prefixes = []string{""}
	}
	return o, nil
}

// setTracking executes CLIENT TRACKING ON|OFF [option ...].
func (c *conn) setTracking(args [][]byte) error {
	o, err := parseTracking(args[1:])
	switch word := strings.ToLower(string(args[0])); {
	case err != nil:
		return err
	case word == "off":
		c.stopTracking()
		return nil
	case word != "on":
		return rediscmd.ErrSyntax
	case !c.out.v3:
		return errorf("CLIENT TRACKING needs RESP3: send HELLO 3 first")
	}
	if err := c.api.RequireAnyPermission(); err != nil {
		return err
	}
	t := c.tracking
	if t != nil {
		if t.broadcast != o.broadcast || t.optIn != o.optIn || t.optOut != o.optOut {
			return errorf("You can't switch the tracking mode before disabling tracking for this client, and then re-enabling it with a different mode.")
		}
		o.prefixes = slices.Concat(t.prefixes, o.prefixes)
	}
	if o.prefixes = slices.Compact(slices.Sorted(slices.Values(o.prefixes))); len(o.prefixes) > maxSubscriptions {
		return errorf("too many prefixes: a connection tracks at most %d", maxSubscriptions)
	}
	if t == nil {
		t = &tracking{trackers: make(map[string]*tracker), followers: make(map[string][]*follower)}
		t.out = newInvalidator(func(b []byte) {
			if c.write(b) != nil {
				c.net.Close()
			}
		})
		c.tracking = t
	}
	for keyspace := range t.followers {
		t.unfollow(keyspace)
	}
	if t.trackingOptions = o; o.broadcast {
		// A client may enable tracking before it selects a database in which it has
		// permissions. So ignore an error here: the first read retries, and reports it.
		_ = c.followPrefixes()
	}
	return nil
}

// setCaching executes CLIENT CACHING YES|NO.
func (c *conn) setCaching(word string) error {
	switch t := c.tracking; {
	case t == nil || !t.optIn && !t.optOut:
		return errorf("CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled")
	case word == "yes" && !t.optIn:
		return errorf("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")
	case word == "no" && !t.optOut:
		return errorf("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")
	case word != "yes" && word != "no":
		return rediscmd.ErrSyntax
	}
	c.tracking.exception = true
	return nil
}

func (c *conn) stopTracking() {
	t := c.tracking
	if t == nil {
		return
	}
	c.tracking = nil
	t.out.close()
	for keyspace, shared := range t.trackers {
		c.server.leaveTracker(keyspace, shared, t.out)
	}
	for keyspace := range t.followers {
		t.unfollow(keyspace)
	}
}

// track prepares for a command on a connection with tracking. It registers the keys of a
// read. That must happen before the read executes, so that no later change is missed.
func (c *conn) track(cmd *command, args [][]byte) error {
	t := c.tracking
	switch {
	case cmd.write || cmd.keys.first == 0 || cmd.name == "watch":
		return nil
	case t.broadcast:
		return c.followPrefixes()
	case t.optIn && !t.exception, t.optOut && t.exception:
		return nil
	}
	for arg := range cmd.keys.of(args) {
		key := string(arg)
		if err := c.checkReadable(key); err != nil {
			return err
		}
		if shared := t.trackers[c.keyspace]; shared != nil && shared.add(key, t.out) {
			continue
		}
		shared, err := c.rejoinTracker()
		if err != nil {
			return err
		}
		if !shared.add(key, t.out) {
			t.out.invalidateAll() // the new tracker has failed already
		}
	}
	return nil
}

// checkReadable returns an error if the client may not read key. Without this check, a
// client could learn when such a key changes.
func (c *conn) checkReadable(key string) error {
	if err := client.CheckKey(key); err != nil {
		return err
	}
	return c.api.CheckRead(c.keyspace, key)
}

var errTrackedKeyspaces = errorf("too many keyspaces: a connection tracks keys of at most %d", maxTrackedKeyspaces)

// rejoinTracker joins the tracker of the selected keyspace, in place of one that has ended.
func (c *conn) rejoinTracker() (*tracker, error) {
	t := c.tracking
	if old := t.trackers[c.keyspace]; old != nil {
		c.server.leaveTracker(c.keyspace, old, t.out)
		delete(t.trackers, c.keyspace)
	}
	if len(t.trackers) == maxTrackedKeyspaces {
		return nil, errTrackedKeyspaces
	}
	shared, err := c.server.joinTracker(c.context(), c.keyspace, t.out)
	if err == nil {
		t.trackers[c.keyspace] = shared
	}
	return shared, err
}

// followPrefixes makes sure that the broadcast prefixes are watched in the selected
// keyspace, with the client's permissions.
func (c *conn) followPrefixes() error {
	t := c.tracking
	if all := t.followers[c.keyspace]; all != nil && !slices.ContainsFunc(all, func(f *follower) bool { return wait.Closed(f.ended) }) {
		return nil
	}
	if t.unfollow(c.keyspace); len(t.followers) == maxTrackedKeyspaces {
		return errTrackedKeyspaces
	}
	for _, prefix := range t.prefixes {
		f, err := follow(c.context(), c.api, c.keyspace, prefix, t.out.invalidate, t.out.invalidateAll)
		if err != nil {
			t.unfollow(c.keyspace)
			return err
		}
		t.followers[c.keyspace] = append(t.followers[c.keyspace], f)
	}
	return nil
}

// unfollow stops the broadcasts of a keyspace. If there were any, the client drops its cache.
func (t *tracking) unfollow(keyspace string) {
	for _, f := range t.followers[keyspace] {
		f.stop()
	}
	delete(t.followers, keyspace)
}

// invalidateWritten invalidates the keys of a write at once, without waiting for the
// watch. That way a client does not read its own cache after its write has returned.
func (c *conn) invalidateWritten(cmd *command, args [][]byte) {
	shared := c.tracking.trackers[c.keyspace]
	if !cmd.write || shared == nil {
		return
	}
	for key := range cmd.keys.of(args) {
		shared.invalidate(string(key))
	}
}
