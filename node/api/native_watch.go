package api

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
)

// startWatch starts the goroutine of a watch. It is called with c.mu held and
// releases it.
func (c *nativeConn) startWatch(ctx context.Context, j *job) error {
	ctx, cancel := context.WithCancelCause(ctx)
	cr := newCredit(j.head.Credit)
	ok := c.register(j.head.ID, &activeRequest{cancel: cancel, credit: cr})
	c.mu.Unlock()
	if !ok {
		cancel(nil)
		return c.reject(ctx, j, errIDInUse)
	}
	release, err := c.server.admitWatch(overNative, c.conn.RemoteAddr().String())
	if err != nil {
		cancel(nil)
		c.unregister(j.head.ID)
		return c.reject(context.WithoutCancel(ctx), j, err)
	}
	c.wg.Go(func() {
		defer release()
		defer cancel(nil)
		err := c.watch(ctx, j, cr)
		c.server.served(overNative, opWatch, j.call.Keyspace, nil, err, time.Since(j.arrived))
		if cause := context.Cause(ctx); cause == nil || cause == client.ErrDraining {
			// Report why the watch ended. This is skipped if the client canceled the
			// watch or disconnected, because it then expects no reply.
			if cause != nil {
				err = cause
			}
			c.fail(context.WithoutCancel(ctx), j.head.ID, err)
		}
		c.unregister(j.head.ID)
	})
	return nil
}

// sendOpened accepts a watch. For a strong keyspace, the reply names the placement table, by which a
// client that reconnects can tell whether its cursor is a revision of the same keyspace.
func (c *nativeConn) sendOpened(ctx context.Context, j *job) error {
	opts := &c.server.opts
	table := opts.PlacementID()
	if table == "" || !opts.IsStrong(j.call.Keyspace) {
		return c.sendEmpty(ctx, j.head.ID, wire.Opened)
	}
	_, err := c.sender.Send(ctx, false, func(b []byte) []byte {
		b, at := wire.OpenFrame(b)
		b = wire.AppendToken(wire.AppendReplyHead(b, j.head.ID, wire.Opened, 1), "")
		return wire.SealFrame(wire.AppendBin(b, table), at)
	})
	return err
}

// watch sends events while the client has granted flow-control credit, and returns the
// error that ended the watch. Without credit, it stops reading from the keyspace, and
// the keyspace coalesces the events meanwhile.
func (c *nativeConn) watch(ctx context.Context, j *job, cr *credit) error {
	w, err := c.server.Watch(ctx, &j.call)
	if err != nil {
		return err
	}
	defer w.Close()
	if err := c.sendOpened(ctx, j); err != nil {
		return err
	}
	send := func(ev client.Event) error {
		n, err := c.sender.Send(ctx, false, func(b []byte) []byte { return ev.AppendReply(b, j.head.ID) })
		cr.use(n)
		return err
	}
	staleness := &staleNotifier{watch: w, send: send}
	reportsStale := !j.call.Watch.Contents() // a client does not expect heartbeats among the contents
	if reportsStale {
		staleness.check()
		defer c.checkPeriodically(staleness)()
	}
	for {
		if err := cr.wait(ctx); err != nil {
			return err
		}
		ev, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if ev.Type == client.EventHeartbeat {
			continue // the connection has its own pings
		}
		// The client must know that it is stale before it loses the keys of members that only seem failed.
		mayMislead := ev.Type == client.EventSynced || ev.Reason == client.ReasonOwnerFailed
		if mayMislead && reportsStale {
			staleness.check()
		}
		if err := send(ev); err != nil {
			return err
		}
		c.server.metrics.events[overNative].Inc()
	}
}

// credit is a watch's flow-control window: how many more bytes it may send.
type credit struct {
	mu    sync.Mutex // protects the fields below
	left  int64
	ready chan struct{} // closed by grant; nil unless wait is blocked
}

func newCredit(n uint64) *credit { return &credit{left: int64(min(n, wire.MaxCredit))} }

func (c *credit) grant(n uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left = min(c.left+int64(min(n, wire.MaxCredit)), wire.MaxCredit)
	if c.left > 0 && c.ready != nil {
		close(c.ready)
		c.ready = nil
	}
}

func (c *credit) use(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left -= int64(n)
}

// wait returns once there is credit or ctx ends.
func (c *credit) wait(ctx context.Context) error {
	for {
		c.mu.Lock()
		if c.left > 0 {
			c.mu.Unlock()
			return nil
		}
		if c.ready == nil {
			c.ready = make(chan struct{})
		}
		ready := c.ready
		c.mu.Unlock()
		select {
		case <-ready:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
