package calls

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/stream"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// writeTimeout is how long a write of 256 KiB may block before the connection fails.
const writeTimeout = 10 * time.Second

// An endpoint is the state that the client and server ends of a connection have in
// common: the buffered Sender, and a watchdog that closes the connection if the peer
// goes silent while calls are in flight.
type endpoint struct {
	*stream.Sender
	silence time.Duration // Options.Silence
	wake    chan struct{} // wakes the paused watchdog; capacity 1
	created time.Time
	heard   atomic.Int64 // when the peer was last heard from, as a Duration since created

	// Protected by the Sender's lock.
	inFlight int // number of calls in flight
	// waitingSince is when this end started to expect data from the peer, or zero if it
	// expects none. The value is ignored once data has arrived from the peer after that
	// time.
	waitingSince time.Time
	watching     bool   // the watchdog is not paused
	pongOffset   uint64 // offset of the last pong in the outgoing stream
}

func newEndpoint(silence time.Duration) *endpoint {
	return &endpoint{Sender: stream.NewSender(), silence: silence, wake: make(chan struct{}, 1), created: time.Now()}
}

// closeWhenDone arranges for the Sender and conn to be closed when ctx is done.
func (e *endpoint) closeWhenDone(ctx context.Context, conn net.Conn) {
	context.AfterFunc(ctx, func() {
		e.Close(context.Cause(ctx))
		_ = conn.Close()
	})
}

// serve runs the reader, the writer and the watchdog, and waits for all three. The
// first to fail cancels ctx with its error, and closeWhenDone then stops the others.
func (e *endpoint) serve(ctx context.Context, cancel context.CancelCauseFunc, conn net.Conn, read func(net.Conn) error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { cancel(e.Run(conn, writeTimeout)) })
	wg.Go(func() {
		if err := e.watchdog(ctx); err != nil {
			cancel(err)
		}
	})
	cancel(read(conn))
}

// lastHeard returns when data last arrived from the peer. If none has arrived yet, it
// returns the endpoint's creation time.
func (e *endpoint) lastHeard() time.Time { return e.created.Add(time.Duration(e.heard.Load())) }

// callStarted counts a new call and wakes the watchdog. The caller must hold the lock.
//
// If the peer has sent nothing since an earlier call started, waitingSince is not
// reset, even if that call was canceled. Otherwise a series of calls with short
// timeouts would keep restarting the watchdog's timer, and a dead connection would
// never be detected.
func (e *endpoint) callStarted() {
	if e.inFlight++; e.inFlight == 1 && !e.waitingSince.After(e.lastHeard()) {
		e.waitingSince = time.Now()
	}
	if !e.watching {
		e.watching = true
		wait.Notify(e.wake)
	}
}

// watchdog pings a silent peer, and returns ErrSilent if the ping goes unanswered. It
// returns nil when ctx is done. To avoid wakeups on an idle connection, the watchdog
// stops its timer once no call is in flight and no data is expected from the peer.
func (e *endpoint) watchdog(ctx context.Context) error {
	timer := time.NewTimer(e.silence)
	defer timer.Stop()
	var pingQueued, pingWritten time.Time // when the last ping was queued, and when it was written
	for {
		select {
		case <-e.wake:
		case <-ctx.Done():
			return nil
		}
		for delay := e.silence; delay > 0; {
			timer.Reset(delay)
			select {
			case <-timer.C:
			case <-ctx.Done():
				return nil
			}
			last, waiting := e.silentSince()
			now := time.Now()
			switch {
			case !waiting:
				delay = 0
			case now.Sub(last) < e.silence:
				delay = e.silence - now.Sub(last)
			case !pingQueued.After(last): // no ping is outstanding
				pingQueued = now
				e.Lock()
				e.Append(func(b []byte) []byte { return appendFrame(b, framePing, 0, nil, "") })
				e.UnlockWrite(false)
				e.Flush(ctx) // a blocked write fails after writeTimeout
				pingWritten, delay = time.Now(), e.silence
			case now.Sub(pingWritten) < e.silence:
				delay = e.silence - now.Sub(pingWritten)
			default:
				return ErrSilent
			}
		}
	}
}

// silentSince returns the time from which the peer's silence is measured, and whether
// this end is waiting for the peer at all. If this end is not waiting, silentSince
// marks the watchdog as paused.
func (e *endpoint) silentSince() (last time.Time, waiting bool) {
	e.Lock()
	defer e.Unlock()
	last, waiting = e.lastHeard(), e.inFlight > 0
	if e.waitingSince.After(last) {
		last, waiting = e.waitingSince, true
	}
	e.watching = waiting
	return last, waiting
}

// answerPing queues a pong, unless one is already queued. A single pong answers all
// earlier pings.
func (e *endpoint) answerPing() {
	e.Lock()
	if e.Unsent(e.pongOffset) == nil {
		e.pongOffset = e.Next()
		e.Append(func(b []byte) []byte { return appendFrame(b, framePong, 0, nil, "") })
	}
	e.UnlockWrite(false)
}

// minProgress is how many bytes of an incomplete frame must arrive to show that the
// peer is alive. If any amount counted, a corrupted length field could keep a useless
// connection open: the reader would wait for a huge frame, and take all later small
// frames for parts of its body.
const minProgress = 16 << 10

// A progressReader reads the frames of a connection, and records when the peer was last
// heard from.
type progressReader struct {
	endpoint *endpoint
	conn     net.Conn
	frames   *frameReader
	pending  int // bytes read since the last markHeard
}

func (e *endpoint) reader(conn net.Conn) *progressReader {
	r := &progressReader{endpoint: e, conn: conn}
	r.frames = newFrameReader(r)
	return r
}

// next is like frameReader.next.
func (r *progressReader) next() (f frame, owned bool, err error) {
	if f, owned, err = r.frames.next(); err == nil && r.pending > 0 {
		r.markHeard()
	}
	return f, owned, err
}

// Read implements io.Reader, for r.frames.
func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.conn.Read(b)
	if r.pending += n; r.pending >= minProgress {
		r.markHeard()
	}
	return n, err
}

func (r *progressReader) markHeard() {
	r.pending = 0
	r.endpoint.heard.Store(int64(time.Since(r.endpoint.created)))
}
