package route

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/storage"
)

// ForApplication converts err, which may be nil, for an embedding application. The result names
// the fields of the node's configuration instead of CLI flags. If the call has failed because the
// node is stopping, the result also matches client.ErrClosed, as the errors of a closed client do.
func (r *Router) ForApplication(err error) error {
	if err == nil || err == client.ErrNotFound { // a Get of a missing key must stay cheap
		return err
	}
	if wait.Closed(r.cfg.Stopping) && mayBeDueToShutdown(err) {
		return stoppedError{err}
	}
	if errors.Is(err, op.ErrMayExist) {
		err = mayExistError{err}
	}
	return r.cfg.Reword(err)
}

// A mayExistError also matches client.ErrNoKeyspace; see op.ErrMayExist.
type mayExistError struct{ error }

func (e mayExistError) Unwrap() []error { return []error{e.error, client.ErrNoKeyspace} }

// mayBeDueToShutdown reports whether a call had no effect, because a part of the node was missing.
func mayBeDueToShutdown(err error) bool {
	is := func(target error) bool { return errors.Is(err, target) }
	causes := []error{client.ErrDraining, client.ErrUnavailable, client.ErrJoining, client.ErrNoQuorum, storage.ErrClosed}
	return slices.ContainsFunc(causes, is) && !is(client.ErrUnknownOutcome)
}

// A stoppedError replaces the message of an error that the node's shutdown has caused, such as a
// lack of peers.
type stoppedError struct{ cause error }

func (stoppedError) Error() string { return "closed: the node is stopping or has stopped" }

func (e stoppedError) Unwrap() []error { return []error{client.ErrClosed, op.ErrNodeStopped, e.cause} }

// ApplicationCaller returns a Caller that passes the errors of next through ForApplication.
func (r *Router) ApplicationCaller(next client.Caller) client.Caller {
	return applicationCaller{r, next}
}

type applicationCaller struct {
	router *Router
	next   client.Caller
}

func (a applicationCaller) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	reply, err := a.next.Call(ctx, c)
	return reply, a.router.ForApplication(err)
}

func (a applicationCaller) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	r := a.router
	if wait.Closed(r.cfg.Stopping) {
		return nil, r.ForApplication(client.ErrDraining)
	}
	w, err := a.next.Watch(ctx, c)
	if err != nil {
		return nil, r.ForApplication(err)
	}
	return applicationWatch{w, r}, nil
}

// An applicationWatch is like an applicationCaller, for a watch.
type applicationWatch struct {
	client.Watch
	router *Router
}

func (w applicationWatch) Next(ctx context.Context) (client.Event, error) {
	ev, err := w.Watch.Next(ctx)
	return ev, w.router.ForApplication(err)
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w applicationWatch) StaleSince() time.Time { return client.WatchStaleSince(w.Watch) }

// An applicationStrongCaller is like an applicationCaller, for the calls of a client.Strong.
type applicationStrongCaller struct{ router *Router }

func (a applicationStrongCaller) StrongCall(ctx context.Context, keyspace string, c *client.StrongCall) (client.StrongReply, error) {
	reply, err := a.router.StrongCall(ctx, keyspace, c)
	return reply, a.router.ForApplication(err)
}
