package redis

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
)

const (
	// leastPause and mostPause bound how long a call waits before it is made again.
	leastPause = 5 * time.Millisecond
	mostPause  = 100 * time.Millisecond
)

// call executes a call on the connection's keyspace. It retries with backoff while the node is overloaded, usually by a slow disk,
// because Redis clients expect to wait in that case and do not handle an error.
func (c *conn) call(call *client.Call) (client.Reply, error) {
	call.Keyspace = c.keyspace
	for pause := leastPause; ; pause = min(2*pause, mostPause) {
		r, err := c.api.Call(c.context(), call)
		if err == nil || !passes(err) || !c.pause(pause) {
			return r, err
		}
	}
}

// passes reports whether a call that ended with err had no effect, and may have one in a moment. What the settings of the keyspace
// refuse is no business of the node: whoever waited for it would hold up those who want to write to other keyspaces.
func passes(err error) bool {
	return errors.Is(err, client.ErrOverloaded) && !errors.Is(err, client.ErrUnknownOutcome) && !errors.As(err, new(interface{ BySettings() }))
}

// pause lets time pass. False: what the client sent last has waited for long enough, or the server ends.
func (c *conn) pause(d time.Duration) bool {
	if time.Since(c.came)+d > c.server.opts.Timeout {
		return false
	}
	select {
	case <-time.After(d):
		return true
	case <-c.calls.Done():
	case <-c.server.stopped:
	}
	return false
}
