package api

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
)

// A request passes through up to three client.Callers, in this order:
//   - the guard, which checks the client's permissions on a secured node;
//   - the service, which executes calls on credentials itself;
//   - the Caller that was given to New, which executes all other calls.

// Call implements client.Caller. On a secured node, it first checks that the client
// bound to s (see [Server.For]) has the required permissions.
func (s *Server) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	if s.guard != nil {
		return s.guard.Call(ctx, c)
	}
	return s.service.Call(ctx, c)
}

// Watch implements client.Caller, with the same permission check as Call.
func (s *Server) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	if s.guard != nil {
		return s.guard.Watch(ctx, c)
	}
	return s.service.Watch(ctx, c)
}

// Call implements client.Caller. It executes the operations on credentials, and passes all others to the node. A write
// that times out fails with client.ErrUnknownOutcome.
func (s *service) Call(ctx context.Context, c *client.Call) (r client.Reply, err error) {
	switch spec := c.Op.Spec(); {
	case spec.Scope == op.ScopeService:
		r, err = s.callServices(ctx, c)
	case c.Member != "":
		r, err = s.node.Call(ctx, c)
	case spec.Route == op.AtEndpoint:
		r, err = s.administer(ctx, c)
	case c.Op == client.OpLeave, c.Op == client.OpLeaveByForce:
		err = s.leave(ctx, c)
	case c.Op == client.OpStrong:
		r, err = s.callStrong(ctx, c)
	default:
		r, err = s.node.Call(ctx, c)
	}
	switch {
	case !c.Changes():
	case err == nil:
		if c.Op != client.OpStrong && !op.DefersFlush(ctx) {
			err = s.Flush()
		}
	case c.Op >= client.OpCreateKeyspace && errors.Is(err, client.ErrTimeout):
	// Keep the error: it already says that the administrative change continues in the
	// background.
	default:
		err = writeFailure(err)
	}
	return r, err
}

// Flush waits until the writes that Call has accepted would survive a crash of the process. An endpoint
// that replies to several calls at once calls it itself; see op.WithDeferredFlush.
func (s *service) Flush() error {
	if s.opts.Flush == nil {
		return nil
	}
	if err := s.opts.Flush(); err != nil {
		return fmt.Errorf("%w: the write was applied in memory, but is not on disk: %w", client.ErrUnknownOutcome, err)
	}
	return nil
}

// Watch implements client.Caller.
func (s *service) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	return s.node.Watch(ctx, c)
}

// callStrong executes client.OpStrong. A call that the server's shutdown interrupts fails with client.ErrDraining.
func (s *service) callStrong(ctx context.Context, c *client.Call) (client.Reply, error) {
	if c.Strong.Client != "" && s.opts.Security == nil { // an unsecured node cannot verify the client's name
		call, strong := *c, *c.Strong
		strong.Client, strong.Any = "", false
		call.Strong, c = &strong, &call
	}
	r, err := s.node.Call(ctx, c)
	if err != nil && context.Cause(ctx) == client.ErrDraining {
		err = fmt.Errorf("%w: %w", client.ErrDraining, err)
	}
	return r, err
}

// queryNode executes a read operation that takes no arguments, without checking
// permissions, and returns the reply's Document.
func queryNode[T any](ctx context.Context, s *service, o client.Operation) (T, error) {
	r, err := s.node.Call(ctx, &client.Call{Op: o})
	document, _ := r.Document.(T)
	return document, err
}

// leaveResultWait is how long leave still waits for its result after the server has
// started to shut down.
const leaveResultWait = 500 * time.Millisecond

// leave makes the node leave the cluster.
//
// A leaving node shuts its server down, and the shutdown waits for all requests in
// flight, including this one. To avoid a deadlock, leave reports success if the server
// is shutting down and no result arrives within leaveResultWait. That wait lets leave
// still report a failure if the shutdown has another cause, such as SIGTERM.
func (s *service) leave(ctx context.Context, c *client.Call) error {
	call := *c // the goroutine may outlive the request
	done := make(chan error, 1)
	go func() {
		_, err := s.node.Call(context.WithoutCancel(ctx), &call)
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-s.draining.Done():
	}
	select {
	case err := <-done:
		return err
	case <-time.After(leaveResultWait):
		return nil
	}
}
