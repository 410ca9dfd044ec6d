package agents

import (
	"context"
	"fmt"
	"time"
)

// Timeout bounds the waits of this package that take no timeout. It is generous, so that
// only a hang reaches it on a busy machine.
const Timeout = 2 * time.Minute

// Await polls check until it returns nil. If ctx is done or the timeout expires first, it
// returns an error that wraps the reason and check's last error. The argument what
// completes the message "wait for ...".
//
// The pause between polls is 2% of the time waited so far, but between 5 ms and 100 ms. A
// benchmark can therefore time a short wait, and a long wait uses little CPU time.
func Await(ctx context.Context, timeout time.Duration, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var last error
	for start := time.Now(); ; {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // an interrupted check says nothing about the cause
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w after %v: %w", what, context.Cause(ctx), time.Since(start).Round(time.Millisecond), last)
		case <-time.After(min(max(time.Since(start)/50, 5*time.Millisecond), 100*time.Millisecond)):
		}
	}
}
