package api

import (
	"context"
	"io"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A strongReader is a local replica of a strong keyspace. A non-blocking Get that lacks
// only the leader's confirmation fails with op.ErrWouldBlock, and has a strongReader as its
// Reply.Document.
type strongReader interface {
	// ReadKeys returns a function that reads keys from one linearizable view.
	ReadKeys(ctx context.Context) (get func(key string) (client.Entry, error), err error)
}

const (
	// maxSharedWait limits how long Gets wait together. It bounds the delay until a
	// canceled Get is answered.
	maxSharedWait = time.Second
	// maxSharedReplies is the size at which the replies to a batch of Gets are passed to
	// the sender.
	maxSharedReplies = 32 << 10
)

// A getBatcher collects the linearizable Gets that arrive together on a connection. The Gets
// of one keyspace then share a goroutine, a deadline, a view and a write to the socket. They
// stay linearizable, because the view is requested after all of them have arrived.
//
// A getBatcher is also the io.Reader from which the connection's buffer is filled. It starts
// the collected Gets before each read, so they never wait for more input. Only the
// connection's reader goroutine may use it.
type getBatcher struct {
	conn    *nativeConn
	ctx     context.Context // the connection's context
	in      io.Reader
	batches map[strongReader][]*job
}

// add collects a job that has been admitted.
func (b *getBatcher) add(from strongReader, j *job) {
	if b.batches == nil {
		b.batches = make(map[strongReader][]*job)
	}
	b.batches[from] = append(b.batches[from], j)
}

// Read implements io.Reader.
func (b *getBatcher) Read(p []byte) (int, error) {
	b.flush()
	return b.in.Read(p)
}

// flush starts the collected Gets.
func (b *getBatcher) flush() {
	for from, jobs := range b.batches {
		b.conn.wg.Go(func() { b.conn.executeGets(b.ctx, from, jobs) })
	}
	clear(b.batches)
}

// executeGets answers a batch of Gets from one view. If the view is not available by the
// earliest of their deadlines, each Get is executed separately, so that it has its own
// timeout and error.
func (c *nativeConn) executeGets(ctx context.Context, from strongReader, jobs []*job) {
	deadline := time.Now().Add(maxSharedWait)
	for _, j := range jobs {
		if own, ok := j.deadline(); ok && own.Before(deadline) {
			deadline = own
		}
	}
	shared, cancel := context.WithDeadline(ctx, deadline)
	get, err := from.ReadKeys(shared)
	cancel()
	if err != nil {
		for _, j := range jobs {
			c.wg.Go(func() { c.execute(ctx, j) }) // ignore the error: a failed sender also stops the reader
		}
		return
	}

	frames := framePool.Get().(*[]byte)
	defer putFrame(frames)
	for len(jobs) > 0 {
		n := 0
		for *frames = (*frames)[:0]; n < len(jobs) && len(*frames) < maxSharedReplies; n++ {
			var reply client.Reply
			j := jobs[n]
			reply.Entry, err = get(j.call.Key)
			*frames = c.appendResponse(*frames, j, &reply, err)
			c.dismiss(j)
			c.finish(j)
		}
		jobs = jobs[n:]
		_ = c.send(ctx, len(jobs) == 0, *frames) // a failed sender also stops the reader
		c.replied(n)
	}
}
