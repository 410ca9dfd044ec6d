package stream

import (
	"context"
	"net"
	"runtime"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/nowait"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// maxQueued is the number of queued bytes at which Send blocks. The last accepted
	// frame may exceed it.
	maxQueued = 1 << 20
	// writeChunk is the number of bytes that the peer must accept within one write
	// timeout.
	writeChunk = 256 << 10
	// maxRetainedBuffer is the capacity of the largest buffer that is kept for reuse.
	maxRetainedBuffer = 256 << 10
	// maxInlineWrite is the maximum size of an inline write, which the sending
	// goroutine performs itself instead of waking Run.
	maxInlineWrite = 16 << 10
)

// A Sender is the sending half of a connection. Goroutines append frames to a buffer,
// and Run writes the buffer whenever it is not empty. There is no timer; frames that
// are queued during one write are batched into the next.
//
// If no other frame is pending and the write would not block, the sending goroutine
// writes its frame itself. Such an inline write is faster than waking Run.
//
// A position is an offset in the stream of all bytes ever queued. The first byte has
// position 1.
//
// Callers may also use the Sender's lock to protect their own state, such as a table of
// calls awaiting replies, so that a call is registered atomically with its frame. A
// Sender is safe for concurrent use, but some methods require the lock, as documented.
type Sender struct {
	wake chan struct{} // wakes Run; capacity 1

	mu       sync.Mutex     // protects the fields below
	buf      []byte         // queued bytes that no writer has taken yet
	taken    uint64         // stream position (1-based byte offset) of the first byte of buf
	written  uint64         // stream position of the first byte not yet written to the connection; below taken while Run is writing
	advanced chan struct{}  // closed when taken or written advances; nil if there are no waiters
	err      error          // the error passed to Close
	conn     *nowait.Writer // for inline writes; nil until Run starts
}

// NewSender returns a Sender. Nothing is written until Run is called.
func NewSender() *Sender { return &Sender{wake: make(chan struct{}, 1), taken: 1, written: 1} }

// Send queues one frame and returns its length. The callback appendFrame must append
// the frame to the buffer that it is given. Send blocks while the queue is full. If the
// Sender is closed or ctx is done, Send returns an error and queues nothing.
//
// Pass alone=true if no other goroutine is about to send. Send may then write the frame
// directly instead of waking Run.
func (s *Sender) Send(ctx context.Context, alone bool, appendFrame func([]byte) []byte) (int, error) {
	if err := s.LockWhenWritable(ctx); err != nil {
		return 0, err
	}
	n := s.Append(appendFrame)
	s.UnlockWrite(alone)
	return n, nil
}

// TrySend is like Send, but returns false instead of blocking or failing.
func (s *Sender) TrySend(appendFrame func([]byte) []byte) bool {
	s.mu.Lock()
	if s.err != nil || len(s.buf) >= maxQueued {
		s.mu.Unlock()
		return false
	}
	s.Append(appendFrame)
	s.UnlockWrite(false)
	return true
}

// Flush waits until all frames queued before the call are written, the Sender is
// closed, or ctx is done.
func (s *Sender) Flush(ctx context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for end := s.Next(); s.err == nil && s.written < end; {
		if s.awaitAdvance(ctx) != nil {
			return
		}
	}
}

// Close makes Run return and all sends fail with err. If it is called again, the first
// error is kept.
func (s *Sender) Close(err error) {
	s.mu.Lock()
	if s.err == nil {
		s.err = err
	}
	s.notifyAdvanced()
	s.mu.Unlock()
	wait.Notify(s.wake)
}

// Lock acquires the lock, even if the queue is full.
func (s *Sender) Lock() { s.mu.Lock() }

// Unlock releases the lock. After appending a frame, use UnlockWrite instead.
func (s *Sender) Unlock() { s.mu.Unlock() }

// LockWhenWritable waits until the queue is not full and acquires the lock. If it
// returns an error, from Close or ctx, the lock is not held.
func (s *Sender) LockWhenWritable(ctx context.Context) error {
	s.mu.Lock()
	for s.err == nil && len(s.buf) >= maxQueued {
		if err := s.awaitAdvance(ctx); err != nil {
			s.mu.Unlock()
			return err
		}
	}
	if err := s.err; err != nil {
		s.mu.Unlock()
		return err
	}
	return nil
}

// UnlockWrite releases the lock and starts writing the queued frames. If the argument
// alone is true, the calling goroutine writes as much as it can without blocking. Run
// writes the rest.
func (s *Sender) UnlockWrite(alone bool) {
	if alone && s.written == s.taken && s.err == nil && len(s.buf) <= maxInlineWrite {
		if n := s.conn.Write(s.buf); n > 0 {
			s.buf = append(s.buf[:0], s.buf[n:]...)
			s.taken += uint64(n)
			s.written = s.taken
			s.notifyAdvanced()
		}
	}
	left := len(s.buf) > 0
	s.mu.Unlock()
	if left {
		wait.Notify(s.wake)
	}
}

// Err returns the error passed to Close, or nil. The caller must hold the lock.
func (s *Sender) Err() error { return s.err }

// Append queues a frame and returns its length. The caller must hold the lock, and
// release it with UnlockWrite.
func (s *Sender) Append(appendFrame func([]byte) []byte) int {
	before := len(s.buf)
	s.buf = appendFrame(s.buf)
	return len(s.buf) - before
}

// Queued returns the number of queued bytes. The caller must hold the lock.
func (s *Sender) Queued() int { return len(s.buf) }

// Next returns the position that the next frame will have. The caller must hold the
// lock.
func (s *Sender) Next() uint64 { return s.taken + uint64(len(s.buf)) }

// Unsent returns the queued bytes from the given stream position onward. The caller may
// modify them in place. Unsent returns nil if the frame at that position may already be
// partly sent. The caller must hold the lock.
func (s *Sender) Unsent(at uint64) []byte {
	if at < s.taken || at >= s.Next() {
		return nil
	}
	return s.buf[at-s.taken:]
}

// awaitAdvance releases the lock, waits until s.taken or s.written may have advanced,
// and then reacquires the lock. It returns ctx.Err() if ctx is done first.
func (s *Sender) awaitAdvance(ctx context.Context) error {
	if s.advanced == nil {
		s.advanced = make(chan struct{})
	}
	advanced := s.advanced
	s.mu.Unlock()
	defer s.mu.Lock()
	select {
	case <-advanced:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *Sender) notifyAdvanced() {
	if s.advanced != nil {
		close(s.advanced)
		s.advanced = nil
	}
}

// Run writes queued frames to conn until the Sender is closed or a write fails, and
// returns that error. The peer must accept each 256 KiB within timeout.
func (s *Sender) Run(conn net.Conn, timeout time.Duration) error {
	var spare []byte
	var deadlineSet time.Time // when the write deadline was last set
	s.mu.Lock()
	s.conn = nowait.NewWriter(conn)
	s.mu.Unlock()
	for range s.wake {
		for {
			runtime.Gosched() // let goroutines that are about to send add to this batch
			s.mu.Lock()
			if s.err != nil {
				s.mu.Unlock()
				return s.err
			}
			batch := s.buf
			s.buf = spare[:0]
			s.written = s.taken
			s.taken += uint64(len(batch))
			s.notifyAdvanced()
			s.mu.Unlock()
			if len(batch) == 0 {
				spare = batch
				break
			}
			for rest := batch; len(rest) > 0; {
				// Extend the deadline only after half the timeout has passed, because
				// setting it costs as much as sending a small frame.
				if now := time.Now(); now.Sub(deadlineSet) > timeout/2 || len(batch) > writeChunk {
					deadlineSet = now
					if err := conn.SetWriteDeadline(now.Add(timeout + timeout/2)); err != nil {
						return err
					}
				}
				n, err := conn.Write(rest[:min(len(rest), writeChunk)])
				if err != nil {
					return err
				}
				rest = rest[n:]
			}
			if spare = batch; cap(spare) > maxRetainedBuffer {
				spare = nil
			}
		}
	}
	return nil
}
