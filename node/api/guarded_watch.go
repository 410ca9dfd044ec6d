package api

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/trust"
)

// Watch implements client.Caller. The watch fails with client.ErrDenied as soon as the
// principal loses a permission that it requires.
func (g *guard) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	if err := g.check(ctx, c); err != nil {
		return nil, err
	}
	if s := g.principal.permissions(); !s.all && !s.allowsAnyKey(trust.Write, c.Keyspace) {
		ctx = op.WithReadOnly(ctx)
	}
	inner, err := g.next.Watch(ctx, c)
	if err != nil {
		return nil, err
	}
	ctx, end := context.WithCancel(context.WithoutCancel(ctx))
	w := &guardedWatch{Watch: inner, cancel: end}
	w.wg.Go(func() { w.monitor(ctx, g, *c) })
	return w, nil
}

// A guardedWatch is a watch that is closed when its principal loses the permission for
// it.
type guardedWatch struct {
	client.Watch
	denied atomic.Pointer[error] // set when the permission is lost
	cancel context.CancelFunc    // stops the monitor goroutine
	wg     sync.WaitGroup
}

// monitor rechecks the permission whenever it may have changed, and closes the watch if
// it is gone. It returns when ctx is done.
func (w *guardedWatch) monitor(ctx context.Context, g *guard, c client.Call) {
	for ctx.Err() == nil {
		s := g.principal.permissions()
		if err := g.check(ctx, &c); err != nil { // also on the first iteration, in case of a revocation while the watch was opening
			w.denied.Store(&err)
			w.Watch.Close()
			return
		}
		s.awaitChange(ctx.Done())
	}
}

// Next implements client.Watch.
func (w *guardedWatch) Next(ctx context.Context) (client.Event, error) {
	ev, err := w.Watch.Next(ctx)
	if denied := w.denied.Load(); denied != nil {
		return client.Event{}, *denied
	}
	return ev, err
}

// StaleSince implements the optional method that client.WatchStaleSince calls.
func (w *guardedWatch) StaleSince() time.Time { return client.WatchStaleSince(w.Watch) }

// Close implements client.Watch.
func (w *guardedWatch) Close() error {
	w.cancel()
	w.wg.Wait()
	return w.Watch.Close()
}
