package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// maxReadyPoll caps the delay between two status requests of WaitReady.
const maxReadyPoll = time.Second

// WaitReady blocks until the connected node is ready, which means that it has reached its
// cluster and caught up with it, or is its only member. It keeps waiting while the node is
// unreachable, so with [DialOptions.Lazy] it also waits for the node to start.
//
// If ctx is done first, the error matches both [ErrUnavailable] and ctx.Err(), and says why
// the node is not ready.
func (c *Client) WaitReady(ctx context.Context) error {
	var reason string
	for delay := minBackoff; ; delay = backoff.Next(delay, minBackoff, maxReadyPoll) {
		st, err := c.Status(ctx)
		switch {
		case err == nil && st.Ready:
			return nil
		case err == nil:
			reason = problem.WhyNotReady(st.NotReady)
		case ctx.Err() != nil && reason != "": // ctx ended this poll; keep the reason that the node gave earlier
		case ctx.Err() != nil, watchRetryable(err), errors.Is(err, ErrTimeout):
			reason = err.Error()
		default:
			return err
		}
		if wait.Sleep(ctx, delay) != nil {
			return fmt.Errorf("%w: the node is not ready: %s (%w)", ErrUnavailable, reason, ctx.Err())
		}
	}
}
