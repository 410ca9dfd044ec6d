package redis

import (
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
)

const (
	// minBackoff and maxBackoff bound the delay before a call is retried.
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// call executes a call on the connection's keyspace. While the node is overloaded,
// usually by a slow disk, call retries with backoff. It does not report the overload at
// once, because Redis clients expect a busy server to be slow, and do not handle such
// an error.
func (c *conn) call(call *client.Call) (client.Reply, error) {
	call.Keyspace = c.keyspace
	for delay := minBackoff; ; delay = backoff.Next(delay, minBackoff, maxBackoff) {
		r, err := c.api.Call(c.context(), call)
		if err == nil || !isRetryable(err) || !c.sleep(delay) {
			return r, err
		}
	}
}

// isRetryable reports whether a call that failed with err had no effect and may succeed
// shortly. A rejection by the keyspace's settings, such as its rate limit, is not
// retried, because waiting would also delay the connection's later writes to other
// keyspaces.
func isRetryable(err error) bool {
	return errors.Is(err, client.ErrOverloaded) && !errors.Is(err, client.ErrUnknownOutcome) && !errors.As(err, new(interface{ BySettings() }))
}

// sleep waits for d and returns true. It returns false instead if the server stops, or
// if waiting would exceed Options.Timeout, measured from the arrival of the client's
// latest input.
func (c *conn) sleep(d time.Duration) bool {
	if time.Since(c.received)+d > c.server.opts.Timeout {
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
