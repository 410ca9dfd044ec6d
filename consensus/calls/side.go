package calls

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/stream"
)

// writeTimeout is how long the other end may take for 256 KiB.
const writeTimeout = 10 * time.Second

// A side is what both ends of a connection have: a Sender, and look, which gives the connection up when the other
// end is silent while calls are open.
type side struct {
	*stream.Sender
	silence time.Duration // see Options
	watch   chan struct{} // holds one token if look must begin
	began   time.Time
	heard   atomic.Int64 // when the other end was last heard, after began; see sideReader

	// Protected by the Sender's lock.
	open     int       // calls
	busy     time.Time // since when the other end owes an answer, unless it has sent something later; zero: nothing is owed
	watching bool      // look has begun
	pong     uint64    // position of the last pong
}

func newSide(silence time.Duration) *side {
	return &side{Sender: stream.NewSender(), silence: silence, watch: make(chan struct{}, 1), began: time.Now()}
}

// endWith ends the side and its connection when ctx ends.
func (s *side) endWith(ctx context.Context, conn net.Conn) {
	context.AfterFunc(ctx, func() {
		s.Close(context.Cause(ctx))
		_ = conn.Close()
	})
}

// carry runs read beside Run and look, until one of them ends. Its reason cancels ctx, and endWith ends the others.
func (s *side) carry(ctx context.Context, cancel context.CancelCauseFunc, conn net.Conn, read func(net.Conn) error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { cancel(s.Run(conn, writeTimeout)) })
	wg.Go(func() {
		if err := s.look(ctx); err != nil {
			cancel(err)
		}
	})
	cancel(read(conn))
}

// lastHeard is when the other end was last heard, or the connection began.
func (s *side) lastHeard() time.Time { return s.began.Add(time.Duration(s.heard.Load())) }

// opened counts a call that is open. The caller holds the lock. While nothing is heard, busy stays at the first call,
// even if that is withdrawn: otherwise one call after the other might wait in vain, each for less than silence.
func (s *side) opened() {
	if s.open++; s.open == 1 && !s.busy.After(s.lastHeard()) {
		s.busy = time.Now()
	}
	if !s.watching {
		s.watching = true
		select {
		case s.watch <- struct{}{}:
		default:
		}
	}
}

// look returns ErrSilent when the other end is silent for too long, and nil at the end of ctx. It wakes up only while
// calls are open or an answer is owed, and once after that.
func (s *side) look(ctx context.Context) error {
	timer := time.NewTimer(s.silence)
	defer timer.Stop()
	var asked, written time.Time // when the last ping was queued, and when it was written
	for {
		select {
		case <-s.watch:
		case <-ctx.Done():
			return nil
		}
		for wait := s.silence; wait > 0; {
			timer.Reset(wait)
			select {
			case <-timer.C:
			case <-ctx.Done():
				return nil
			}
			last, waits := s.waitsSince()
			now := time.Now()
			switch {
			case !waits:
				wait = 0
			case now.Sub(last) < s.silence:
				wait = s.silence - now.Sub(last)
			case !asked.After(last): // there was no ping, or it was answered
				asked = now
				s.Lock()
				s.Append(func(b []byte) []byte { return appendFrame(b, framePing, 0, nil, "") })
				s.UnlockWrite(false)
				s.Flush(ctx) // a write that stands still has its own timeout
				written, wait = time.Now(), s.silence
			case now.Sub(written) < s.silence:
				wait = s.silence - now.Sub(written)
			default:
				return ErrSilent
			}
		}
	}
}

// waitsSince is since when this side hears nothing though it waits for something. If it does not wait, look pauses.
func (s *side) waitsSince() (last time.Time, waits bool) {
	s.Lock()
	defer s.Unlock()
	last, waits = s.lastHeard(), s.open > 0
	if s.busy.After(last) {
		last, waits = s.busy, true
	}
	s.watching = waits
	return last, waits
}

// answerPing queues a pong, unless one waits already: that answers all pings before it.
func (s *side) answerPing() {
	s.Lock()
	if s.Unsent(s.pong) == nil {
		s.pong = s.Next()
		s.Append(func(b []byte) []byte { return appendFrame(b, framePong, 0, nil, "") })
	}
	s.UnlockWrite(false)
}

// minProgress is how many bytes of an incomplete frame count as hearing from the other end. A
// corrupted length makes the reader wait for megabytes, and the trickle of small frames that it
// takes for the body must not keep the connection alive.
const minProgress = 16 << 10

// A sideReader reads the frames of a connection, and records when the other end was heard.
type sideReader struct {
	side    *side
	conn    net.Conn
	frames  *frameReader
	pending int // bytes read since the other end was last heard
}

func (s *side) reader(conn net.Conn) *sideReader {
	r := &sideReader{side: s, conn: conn}
	r.frames = newFrameReader(r)
	return r
}

// next is like frameReader.next.
func (r *sideReader) next() (f frame, owned bool, err error) {
	if f, owned, err = r.frames.next(); err == nil && r.pending > 0 {
		r.markHeard()
	}
	return f, owned, err
}

// Read implements io.Reader, for r.frames.
func (r *sideReader) Read(b []byte) (int, error) {
	n, err := r.conn.Read(b)
	if r.pending += n; r.pending >= minProgress {
		r.markHeard()
	}
	return n, err
}

func (r *sideReader) markHeard() {
	r.pending = 0
	r.side.heard.Store(int64(time.Since(r.side.began)))
}
