package redis

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/fairshare"
)

const (
	// maxReadAhead limits the input that one connection buffers while its client does
	// not read replies, and maxTotalReadAhead limits the sum over all connections.
	maxReadAhead      = 64 << 20
	maxTotalReadAhead = 256 << 20
	// stallCheck is the interval at which a busy connection checks for a stalled wait.
	stallCheck = 250 * time.Millisecond
	// readAheadChunk is the size of one read by the read-ahead goroutine.
	readAheadChunk = 64 << 10
)

// An input is the reading side of a connection.
//
// Many clients write a whole pipeline before they read any reply. If the server stopped
// reading while its write is blocked, both sides would wait for each other. So once a
// write has stalled, a goroutine takes over reading, and buffers the commands until the
// connection's goroutine can execute them. Until then, Read reads the socket directly,
// which is faster. The same happens while a command waits for a quorum, so that the
// connection knows which commands are queued behind it.
type input struct {
	net      net.Conn
	share    fairshare.Share // of maxTotalReadAhead
	progress func()          // called after each read by the goroutine
	running  sync.WaitGroup

	// Until a wait stalls, a request touches only these two fields, and takes no lock.
	state atomic.Uint64 // counts the starts and ends of waits; see the constants below
	armed atomic.Bool   // the timer is pending; changed only with mu held

	mu       sync.Mutex // protects the fields below
	changed  sync.Cond
	timer    *time.Timer // calls checkStall; nil before the first wait
	armedAt  uint64      // the value of state when the timer was started
	chunks   [][]byte    // input that the goroutine has read
	buffered int         // bytes in chunks
	err      error       // why no more input follows chunks
}

// Bits of input.state.
const (
	waiting   = 1       // the connection's goroutine waits for a write or a quorum, and so is not in Read
	takenOver = 1 << 63 // the read-ahead goroutine reads the socket from now on
)

func newInput(nc net.Conn, share fairshare.Share, progress func()) *input {
	in := &input{net: nc, share: share, progress: progress}
	in.changed.L = &in.mu
	return in
}

// beginWait marks the start of a wait by the goroutine that calls Read. To keep waits
// cheap, they share one timer, which is started at most once per stallCheck.
func (in *input) beginWait() {
	if in.state.Add(1)&takenOver == 0 && !in.armed.Load() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.arm()
	}
}

// endWait marks the end of the wait.
func (in *input) endWait() { in.state.Add(1) }

// arm starts the timer for the current wait. The caller must hold in.mu.
func (in *input) arm() {
	in.armed.Store(true)
	in.armedAt = in.state.Load()
	if in.timer == nil {
		in.timer = time.AfterFunc(stallCheck, in.checkStall)
		return
	}
	in.timer.Reset(stallCheck)
}

// checkStall starts the read-ahead goroutine if one wait has lasted for stallCheck.
func (in *input) checkStall() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.armed.Store(false) // before loading state, so that any later wait restarts the timer
	switch state := in.state.Load(); {
	case state&(waiting|takenOver) != waiting || in.err != nil:
	case state != in.armedAt:
		in.arm()
	case in.state.CompareAndSwap(state, state|takenOver): // fails if the wait has just ended
		in.running.Go(in.readAhead)
	}
}

// readAhead buffers input until the connection ends. At a limit it pauses, so a client
// that also reads is slowed down, and one that does not read meets the write timeout.
func (in *input) readAhead() {
	buf := make([]byte, readAheadChunk)
	for {
		n, err := in.net.Read(buf)
		if n > 0 {
			in.progress()
		}
		if !in.push(buf[:n], err) {
			return
		}
	}
}

// push buffers the result of a read, and waits until there is room for another. It reports
// whether more input may follow.
func (in *input) push(data []byte, err error) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.err != nil {
		return false
	}
	if last := len(in.chunks) - 1; last >= 0 && len(in.chunks[last]) < readAheadChunk {
		in.chunks[last] = append(in.chunks[last], data...)
	} else if len(data) > 0 {
		in.chunks = append(in.chunks, bytes.Clone(data))
	}
	in.count(len(data))
	in.err = err
	for in.err == nil && in.buffered > 0 && (in.buffered >= maxReadAhead || in.share.Exhausted()) {
		in.changed.Wait()
	}
	return in.err == nil
}

// count records that the buffer has grown by n bytes. The caller must hold in.mu.
func (in *input) count(n int) {
	in.buffered += n
	in.share.Add(int64(n))
	in.changed.Broadcast()
}

// pending returns the number of bytes that have been read ahead.
func (in *input) pending() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.buffered
}

// Read implements io.Reader.
func (in *input) Read(b []byte) (int, error) {
	if in.state.Load()&takenOver == 0 {
		return in.net.Read(b)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	for len(in.chunks) == 0 {
		if in.err != nil {
			return 0, in.err
		}
		in.changed.Wait()
	}
	n := copy(b, in.chunks[0])
	if in.chunks[0] = in.chunks[0][n:]; len(in.chunks[0]) == 0 {
		in.chunks[0], in.chunks = nil, in.chunks[1:]
	}
	in.count(-n)
	return n, nil
}

// close discards the buffered input and waits for the goroutine. The caller must have
// closed the connection.
func (in *input) close() {
	in.mu.Lock()
	if in.timer != nil {
		in.timer.Stop()
	}
	in.chunks, in.err = nil, net.ErrClosed
	in.count(-in.buffered)
	in.mu.Unlock()
	in.running.Wait()
}
