package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
)

// operationOf returns the metric label of an operation of the native protocol.
func operationOf(o client.Operation) operation { return nativeLabels[o] }

// nativeLabels maps each client.Operation to its metric label. It is never modified.
var nativeLabels = func() (labels [256]operation) {
	for i := range labels {
		o := client.Operation(i)
		switch known := slices.Index(operationNames[:], o.Spec().Metric); {
		case known >= 0:
			labels[i] = operation(known)
		case o >= client.OpCreateKeyspace:
			labels[i] = opAdmin
		default:
			labels[i] = opOther
		}
	}
	return labels
}()

// execute runs a request and queues its reply.
func (c *nativeConn) execute(ctx context.Context, j *job) error {
	reply, err := c.callCancelable(j)
	return c.sendReply(ctx, j, &reply, err)
}

// sendReply finishes a request that returned reply and err, and queues its response.
func (c *nativeConn) sendReply(ctx context.Context, j *job, reply *client.Reply, err error) error {
	frame := framePool.Get().(*[]byte)
	defer putFrame(frame)
	*frame = c.appendResponse((*frame)[:0], j, reply, err)
	alone := c.finish(j)
	defer c.replied(1)
	return c.send(ctx, alone, *frame)
}

// send queues responses, which count as unread meanwhile. For a large one, it also waits
// until the sender has written it.
func (c *nativeConn) send(ctx context.Context, alone bool, frames []byte) error {
	defer c.server.unread.Hold(c.conn, len(frames)).Release()
	_, err := c.sender.Send(ctx, alone, func(b []byte) []byte { return append(b, frames...) })
	if len(frames) > maxUncountedFrame {
		c.sender.Flush(ctx)
	}
	return err
}

// maxUncountedFrame is the size of the largest response that stops counting as unread once it
// is in the sender's queue, which has its own limit.
const maxUncountedFrame = 256 << 10

// appendResponse appends the response to a request that returned reply and err, and records
// the request in the metrics.
func (c *nativeConn) appendResponse(b []byte, j *job, reply *client.Reply, err error) []byte {
	start := len(b)
	if err == nil {
		b, err = reply.AppendReply(b, j.head.ID, &j.call)
	}
	if err != nil {
		b = appendFailure(b[:start], j.head.ID, err, &j.call)
	}
	c.server.served(overNative, operationOf(j.call.Op), j.call.Keyspace, nil, err, time.Since(j.arrived))
	return b
}

// admit makes a request cancelable. It runs on the reader goroutine and not on the
// worker, so that the request is registered before the next frame, which may be its
// Cancel, is read. c.mu must be held.
//
// If timed is set, the request's context also has its deadline, which saves callCancelable a
// second context. A batched Get needs no timer of its own, and passes false. A request that
// may block for long never gets the deadline here, because shutdown must be able to cancel
// it with a cause.
func (c *nativeConn) admit(ctx context.Context, j *job, timed bool) {
	a := &activeRequest{waits: j.call.Waits() > 0}
	if deadline, ok := j.deadline(); ok && timed && !a.waits {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		a.cancel = func(error) { cancel() }
	} else {
		ctx, a.cancel = context.WithCancelCause(ctx)
	}
	if c.register(j.head.ID, a) {
		j.ctx, j.cancel = ctx, a.cancel
	} else {
		a.cancel(nil)
	}
}

// dismiss undoes admit.
func (c *nativeConn) dismiss(j *job) {
	if j.cancel != nil {
		j.cancel(nil)
		c.unregister(j.head.ID)
	}
}

// callCancelable executes a job's call until its timeout, or until the client cancels
// it.
func (c *nativeConn) callCancelable(j *job) (client.Reply, error) {
	if j.cancel == nil {
		return client.Reply{}, errIDInUse
	}
	defer c.dismiss(j)
	ctx := j.ctx
	_, timed := ctx.Deadline()
	if deadline, ok := j.deadline(); ok && !timed {
		var stop context.CancelFunc
		ctx, stop = context.WithDeadline(ctx, deadline)
		defer stop()
	}
	return c.server.Call(ctx, &j.call)
}

var errIDInUse = fmt.Errorf("%w: the request ID is already in use by another request on this connection, which is a bug in the client", client.ErrBadRequest)
