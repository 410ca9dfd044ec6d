package mesh

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/trust"
)

// MaxFrame is the largest frame payload: a 1.5 MiB value plus overhead. FirstMaxFrame
// is the limit for members that run version 0.1 (protocol level 0).
const (
	MaxFrame      = 3<<19 + 64<<10
	FirstMaxFrame = 1<<20 + 64<<10
)

// A frame is [kind:4 bits | len:28 bits, u32] [crc32c of the payload, u32] [payload].
const (
	frameHead = 8

	frameData       = 0
	framePing       = 1 // payload: 8 bytes, which the peer echoes in a framePong
	framePong       = 2
	frameBye        = 3 // no payload; the sender is leaving the cluster permanently
	frameWant       = 4 // payload: 1 if the sender wants this link, else 0; each side sends it first
	frameRemoved    = 5 // payload: incarnation (u64) and node name of a failed process that an operator removed
	frameClusterIDs = 6 // payload: the cluster IDs, encoded as in a hello; since level 1

	frameDialBack       = 7 // no payload; asks the receiver to dial the sender's advertised address; since level 1
	frameDialBackResult = 8 // payload: dialBackOK, dialBackFailed or dialBackFailedNAT

	framePacket = 9 // payload: a membership packet tunneled in place of UDP; since level 2

	frameStopped = 10 // payload: incarnation (u64) and node name of a process that has stopped cleanly; since level 6

	writeChunk        = 64 << 10
	maxBuffered       = 4 << 10 // bytes that BufferFrame holds back
	initialReadBuffer = 4 << 10 // initial read buffer size; grows to writeChunk on a busy link
	maxQueuedPackets  = 64      // maximum tunneled packets queued per link; the queue holds as many again for other frames

	// A write carries a ping that is due within LinkPing/pingLeadFraction, by default 10 ms. That covers
	// timers that are set for the same instant, and fire in any order.
	pingLeadFraction = 120
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A Link is a framed TCP connection to one process of a peer. One goroutine may read
// while any number write. The owner must keep reading, or the link's failure goes
// undetected.
//
// A link closes when either side closes it, when a corrupt frame arrives, when nothing
// arrives for LinkSilence, when a write blocks for LinkWrite, when another link to the
// same peer replaces it, or when the Mesh stops.
type Link struct {
	// Peer describes the other end. Name, Inc and Addr are always set, and Secured is
	// true if the link is encrypted.
	Peer Member

	direct       bool        // this side dialed the peer's advertised address directly
	reverse      bool        // the node that wanted the link could not dial the other, and asked to be dialed instead
	addrMismatch bool        // the peer dialed from an IP other than its advertised one, so it may be behind NAT
	afterStall   atomic.Bool // a copy of paths.Peer.Stalled

	conn           net.Conn
	onControlFrame func(kind byte, payload []byte) error // handles membership frames; must not block on a write
	dialed         bool                                  // this side initiated the link; set before run starts
	br             *bufio.Reader
	growBuffer     bool // a read returned at least initialReadBuffer bytes, so br should grow
	head           [frameHead]byte
	timing         Timings
	readDeadline   slidingDeadline

	wmu           iomutex.Mutex // protects the fields below and serializes writes to conn
	wbuf          []byte        // frames that have not been written yet
	writeDeadline slidingDeadline
	finished      bool      // Finish has been called
	nextPing      time.Time // zero until run starts

	// Pending control frames and requests. The method run handles them.
	pongs                            chan [8]byte                // payload of the newest unanswered ping
	queue                            chan queuedFrame            // frames added by enqueue
	wanted                           atomic.Bool                 // this side wants the link; see Mesh.Want
	clusterIDs                       atomic.Pointer[[]ClusterID] // latest cluster IDs to send to the peer
	stopNotice                       atomic.Pointer[[]byte]      // the last frame that Finish sends; nil unless the process is stopping
	wantedChanged, clusterIDsChanged chan struct{}               // capacity 1; signaled when the field wanted or clusterIDs changes

	dialBackRequested chan struct{} // capacity 1; signaled when the peer asks us to test its address
	dialingBack       atomic.Bool   // a test connection to the peer's address is in progress
	dialFailed        atomic.Bool   // a direct dial of the peer failed, and no dial-back has tested its address

	sent, received atomic.Int64
	lastReceived   atomic.Int64 // when the last byte arrived, in ns since the link was created
	lastPong       atomic.Int64 // when the last pong arrived, in ns since the link was created
	pingWaits      atomic.Int64 // since when the method ping has waited for wmu, in ns since the link was created; or 0
	rtt            atomic.Int64 // smoothed round-trip time in ns
	minRTT         atomic.Int64 // the shortest round trip in ns, which is the distance without queueing
	created        time.Time    // when the link was created; ping timestamps are relative to this time

	once  sync.Once
	done  chan struct{}
	cause atomic.Pointer[error] // why the link closed; set before the channel done is closed
}

// A queuedFrame is a control frame that waits to be written. Delivery is best effort.
type queuedFrame struct {
	kind    byte
	payload []byte
}

func newLink(conn net.Conn, peer Member, t Timings) *Link {
	l := &Link{
		Peer: peer, conn: conn, timing: t, onControlFrame: func(byte, []byte) error { return nil },
		pongs: make(chan [8]byte, 1), queue: make(chan queuedFrame, 2*maxQueuedPackets), dialBackRequested: make(chan struct{}, 1),
		wantedChanged: make(chan struct{}, 1), clusterIDsChanged: make(chan struct{}, 1), done: make(chan struct{}), created: time.Now(),
	}
	l.wanted.Store(true)
	l.br = bufio.NewReaderSize(timeoutReader{l}, initialReadBuffer)
	return l
}

// A slidingDeadline is a connection deadline that is moved forward before every read or
// write. Setting a deadline costs about as much as a short system call, so the deadline
// is updated at most once per tenth of the timeout.
type slidingDeadline struct{ lastSet time.Time }

// extend moves the deadline to d from now by calling setDeadline. It does nothing if
// the deadline was last set less than d/10 ago.
func (t *slidingDeadline) extend(d time.Duration, setDeadline func(time.Time) error) error {
	now := time.Now()
	if now.Sub(t.lastSet) < d/10 {
		return nil
	}
	t.lastSet = now
	return setDeadline(now.Add(d))
}

// timeoutReader reads from a link's connection and fails if no data arrives for
// LinkSilence. The timeout may fire up to 10% early; see slidingDeadline.
type timeoutReader struct{ l *Link }

func (r timeoutReader) Read(b []byte) (int, error) {
	if err := r.l.readDeadline.extend(r.l.timing.LinkSilence, r.l.conn.SetReadDeadline); err != nil {
		return 0, err
	}
	n, err := r.l.conn.Read(b)
	r.l.growBuffer = r.l.growBuffer || n >= initialReadBuffer // n can exceed the buffer size: bufio reads large payloads directly
	if n > 0 {
		r.l.received.Add(int64(n))
		r.l.lastReceived.Store(int64(time.Since(r.l.created)))
	}
	return n, err
}

// Proven returns the peer identity from the TLS certificate. ok is false if the link is
// not encrypted.
func (l *Link) Proven() (peer trust.Peer, ok bool) {
	return peerOf(l.conn)
}

// ReadFrame returns the payload of the next data frame, reusing buf if it is large
// enough. After an error, the link is closed.
func (l *Link) ReadFrame(buf []byte) ([]byte, error) {
	for {
		kind, payload, err := l.readAny(buf)
		if err != nil {
			return nil, l.fail(err)
		}
		switch kind {
		case frameData:
			return payload, nil
		case framePing:
			var p [8]byte
			copy(p[:], payload)
			select { // discard an older ping that has not been answered yet
			case <-l.pongs:
			default:
			}
			l.pongs <- p // cannot block: this goroutine is the only sender
		case framePong:
			l.handlePong(payload)
		default:
			if err := l.onControlFrame(kind, payload); err != nil {
				return nil, l.fail(err)
			}
		}
	}
}

func (l *Link) readAny(buf []byte) (byte, []byte, error) {
	if l.growBuffer && l.br.Size() == initialReadBuffer {
		rest, _ := l.br.Peek(l.br.Buffered())
		l.br = bufio.NewReaderSize(io.MultiReader(bytes.NewReader(rest), timeoutReader{l}), writeChunk)
	}
	if _, err := io.ReadFull(l.br, l.head[:]); err != nil {
		return 0, nil, err
	}
	word := binary.BigEndian.Uint32(l.head[:])
	kind, n := byte(word>>28), int(word&(1<<28-1))
	switch {
	case kind == frameData && n <= MaxFrame:
	case (kind == framePing || kind == framePong) && n == 8:
	case kind == frameBye && n == 0:
	case kind == frameWant && n == 1:
	case (kind == frameRemoved || kind == frameStopped) && n > 8 && n <= 8+maxName:
	case kind == frameDialBack && n == 0:
	case kind == frameDialBackResult && n == 1:
	case kind == framePacket && n <= maxPacket:
	case kind == frameClusterIDs && n >= 1 && n <= 1+8*maxClusterIDs:
	default:
		return 0, nil, fmt.Errorf("%w: corrupt data from the peer: frame type %d is unknown or cannot have a payload of %d bytes", ErrFrame, kind, n)
	}
	if kind != frameData || cap(buf) < n {
		// Start with at most 64 KiB and grow as data arrives, so that a forged length
		// cannot force a large allocation.
		buf = make([]byte, 0, min(n, writeChunk))
	}
	buf = buf[:0]
	for len(buf) < n {
		step := min(n-len(buf), max(writeChunk, len(buf)))
		if cap(buf) < len(buf)+step {
			buf = append(make([]byte, 0, min(n, 2*cap(buf)+step)), buf...)
		}
		part := buf[len(buf) : len(buf)+step]
		if _, err := io.ReadFull(l.br, part); err != nil {
			return 0, nil, err
		}
		buf = buf[:len(buf)+step]
	}
	if crc32.Checksum(buf, castagnoli) != binary.BigEndian.Uint32(l.head[4:]) {
		return 0, nil, fmt.Errorf("%w: corrupt data from the peer: checksum mismatch", ErrFrame)
	}
	return kind, buf, nil
}

// WriteFrame sends payload as one data frame and does not retain it. It returns
// ErrFrame if payload exceeds MaxFrame. After any other error, the link can no longer
// be written.
func (l *Link) WriteFrame(payload []byte) error {
	if len(payload) > MaxFrame {
		return fmt.Errorf("%w: cannot send the frame: the payload of %d bytes exceeds MaxFrame", ErrFrame, len(payload))
	}
	return l.writeAny(frameData, payload)
}

// BufferFrame is like WriteFrame, but may hold a small frame back until the link's next write
// or Flush. Many small frames thus share one system call and one packet.
func (l *Link) BufferFrame(payload []byte) error {
	l.wmu.Lock()
	fits := !l.finished && len(l.wbuf)+frameHead+len(payload) <= maxBuffered
	if fits {
		l.wbuf = append(appendFrameHead(l.wbuf, frameData, payload), payload...)
	}
	l.wmu.Unlock()
	if fits {
		return nil
	}
	return l.WriteFrame(payload)
}

// Flush sends the frames that BufferFrame has held back.
func (l *Link) Flush() error {
	l.wmu.Lock()
	defer l.wmu.Unlock()
	if len(l.wbuf) == 0 {
		return nil
	}
	return l.flush(nil)
}

func appendFrameHead(b []byte, kind byte, payload []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(kind)<<28|uint32(len(payload)))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(payload, castagnoli))
}

func (l *Link) writeAny(kind byte, payload []byte) error {
	l.wmu.Lock()
	defer l.wmu.Unlock()
	first := min(len(payload), writeChunk)
	l.wbuf = append(appendFrameHead(l.wbuf, kind, payload), payload[:first]...)
	return l.flush(payload[first:])
}

// flush writes l.wbuf, followed by rest or by a ping that is due. The caller holds l.wmu.
func (l *Link) flush(rest []byte) error {
	if len(rest) == 0 {
		l.bufferDuePing(time.Now())
	}
	b := l.wbuf
	l.wbuf = b[:0]
	if l.finished {
		return ErrLinkClosed // the link stays open for reading
	}
	if err := failpoint.Err("mesh.link.before-write"); err != nil {
		return l.fail(err)
	}
	if err := l.writeTimed(b); err != nil {
		return l.fail(err)
	}
	failpoint.Hit("mesh.link.after-write")
	for len(rest) > 0 {
		n := min(len(rest), writeChunk)
		if err := l.writeTimed(rest[:n]); err != nil {
			return l.fail(err)
		}
		rest = rest[n:]
	}
	return nil
}

func (l *Link) writeTimed(b []byte) error {
	if err := l.writeDeadline.extend(l.timing.LinkWrite, l.conn.SetWriteDeadline); err != nil {
		return err
	}
	n, err := l.conn.Write(b)
	l.sent.Add(int64(n))
	return err
}

// setWanted records whether this side wants the link. If the value changes, the link's
// run loop notifies the peer.
func (l *Link) setWanted(yes bool) {
	if l.wanted.Swap(yes) != yes {
		wait.Notify(l.wantedChanged)
	}
}

// sendClusterIDs schedules the cluster IDs to be sent, if the peer's protocol level
// supports that.
func (l *Link) sendClusterIDs(ids []ClusterID) {
	if l.Peer.Level >= protocol.ClusterIDs && len(ids) > 0 {
		l.clusterIDs.Store(&ids)
		wait.Notify(l.clusterIDsChanged)
	}
}

// enqueue queues a frame to be written by the link's run loop, and retains payload. It
// returns false if the queue is full.
func (l *Link) enqueue(kind byte, payload []byte) bool {
	if kind == framePacket && len(l.queue) >= maxQueuedPackets {
		return false // a lost packet is tolerable; keep the remaining slots for frames that are sent only once
	}
	select {
	case l.queue <- queuedFrame{kind, payload}:
		return true
	default:
		return false
	}
}

// run sends pings, pongs and other control frames until the link closes. If ctx is
// done, run closes the link. When this node should test the peer's address, run
// calls the function dialBack, which must not block.
//
// Control frames are sent here because ReadFrame must never write. A blocked write
// would stop ReadFrame from reading, and both sides could deadlock.
func (l *Link) run(ctx context.Context, dialBack func()) {
	stop := context.AfterFunc(ctx, func() { l.close(ErrLinkClosed) }) // also interrupts a blocked write
	defer stop()
	l.writeWanted()
	l.wmu.Lock()
	l.nextPing = time.Now()
	l.wmu.Unlock()
	next := time.NewTimer(l.ping())
	defer next.Stop()
	for {
		select {
		case <-l.done:
			return
		case p := <-l.pongs:
			l.writeAny(framePong, p[:])
			if l.dialFailed.Swap(false) { // the link works, so the cause is no partition
				dialBack()
			}
		case <-l.wantedChanged:
			l.writeWanted()
		case <-l.clusterIDsChanged:
			l.writeAny(frameClusterIDs, appendClusterIDs(nil, *l.clusterIDs.Load()))
		case f := <-l.queue:
			l.writeQueued(f)
		case <-l.dialBackRequested:
			dialBack()
		case <-next.C:
			runtime.Gosched() // other periodic work is due now too, and its frames can carry the ping
			next.Reset(l.ping())
		}
	}
}

// writeQueued sends first and the frames that are queued behind it in one write. A flood
// of membership updates would otherwise cost a system call and a packet for each update.
func (l *Link) writeQueued(first queuedFrame) {
	l.wmu.Lock()
	defer l.wmu.Unlock()
	for f := first; ; f = <-l.queue { // cannot block: run is the only receiver
		l.wbuf = append(appendFrameHead(l.wbuf, f.kind, f.payload), f.payload...)
		if len(l.queue) == 0 || len(l.wbuf) >= maxBuffered {
			l.flush(nil) // an error closes the link
			return
		}
	}
}

// untilPing returns the time until this side's next ping. The two sides take turns, so
// that the link carries one ping per LinkPing in total. That is enough because a pong
// proves liveness as well as a ping does.
func (l *Link) untilPing(now time.Time) time.Duration {
	if l.dialed {
		now = now.Add(l.timing.LinkPing)
	}
	return pulse.Until(now, 2*l.timing.LinkPing)
}

func (l *Link) writeWanted() {
	var yes [1]byte
	if l.wanted.Load() {
		yes[0] = 1
	}
	l.writeAny(frameWant, yes[:])
}

// ping sends the ping that is due, unless another write has carried it. It returns the time
// until the next ping.
func (l *Link) ping() time.Duration {
	l.pingWaits.Store(int64(time.Since(l.created))) // the round trip includes the wait for a blocked write
	defer l.pingWaits.Store(0)
	l.wmu.Lock()
	defer l.wmu.Unlock()
	if l.bufferDuePing(time.Now()) {
		l.flush(nil) // an error closes the link
	}
	return time.Until(l.nextPing)
}

// bufferDuePing adds a ping to l.wbuf if one is due or almost due, and reports whether it did.
// The caller holds l.wmu.
func (l *Link) bufferDuePing(now time.Time) bool {
	if l.nextPing.IsZero() || l.nextPing.Sub(now) > l.timing.LinkPing/pingLeadFraction {
		return false
	}
	l.nextPing = now.Add(l.untilPing(now))
	var p [8]byte
	binary.BigEndian.PutUint64(p[:], uint64(cmp.Or(l.pingWaits.Load(), int64(now.Sub(l.created)))))
	l.wbuf = append(appendFrameHead(l.wbuf, framePing, p[:]), p[:]...)
	return true
}

func (l *Link) handlePong(pong []byte) {
	now := int64(time.Since(l.created))
	sample := now - int64(binary.BigEndian.Uint64(pong))
	if sample <= 0 || sample > now {
		return // not a timestamp that we sent
	}
	l.lastPong.Store(now)
	if least := l.minRTT.Load(); least == 0 || sample < least {
		l.minRTT.Store(sample)
	}
	old := l.rtt.Load()
	if old == 0 {
		old = sample
	}
	l.rtt.Store(old + (sample-old)/4)
}

// fail closes the link because of err, and returns the reason why the link closed. If
// the link was already closed, that reason is an earlier error.
func (l *Link) fail(err error) error {
	l.close(err)
	return *l.cause.Load()
}

// markClosed records the cause and closes l.done. It does no I/O, so the caller must
// still close the connection.
func (l *Link) markClosed(cause error) {
	l.once.Do(func() {
		var timeout net.Error
		switch {
		case errors.Is(cause, ErrLinkClosed), errors.Is(cause, ErrFrame):
		case errors.As(cause, &timeout) && timeout.Timeout():
			cause = fmt.Errorf("%w: read or write timed out", ErrLinkClosed)
		default:
			cause = fmt.Errorf("%w: %w", ErrLinkClosed, cause)
		}
		l.cause.Store(&cause)
		close(l.done)
	})
}

func (l *Link) close(cause error) {
	l.markClosed(cause)
	l.conn.Close() // closing twice is harmless
}

// Finish half-closes the link. The peer reads everything that was written and then
// closes the link; the caller must keep reading until then. Close, by contrast, can
// lose data: if the peer writes to the closed connection, the reset discards whatever
// the peer has not read yet.
func (l *Link) Finish() {
	if notice := l.stopNotice.Swap(nil); notice != nil {
		l.writeAny(frameStopped, *notice) // an error closes the link
	}
	half, ok := l.conn.(interface{ CloseWrite() error })
	l.wmu.Lock()
	defer l.wmu.Unlock()
	l.finished = true
	if !ok || half.CloseWrite() != nil {
		l.close(ErrLinkClosed)
	}
}

// Close closes the link. It may be called at any time, and more than once.
func (l *Link) Close() error {
	l.close(ErrLinkClosed)
	return nil
}

// Done returns a channel that is closed when the link closes.
func (l *Link) Done() <-chan struct{} { return l.done }

// Err returns the reason why the link closed, or nil if it is open.
func (l *Link) Err() error {
	select {
	case <-l.done:
		return *l.cause.Load()
	default:
		return nil
	}
}

// active reports whether the link is open and has received data recently.
func (l *Link) active() bool { return l.Err() == nil && time.Since(l.Heard()) <= l.timing.linkQuiet() }

// stalled reports whether the peer has stopped answering the link's pings, which
// happens if data is stuck in either direction.
func (l *Link) stalled() bool { return time.Since(l.LastPong()) > l.timing.linkQuiet() }

// lags reports whether pongs take much longer than the distance explains, as when either end is
// short of CPU time.
func (l *Link) lags() bool {
	return l.stalled() || l.RTT()-time.Duration(l.minRTT.Load()) >= liveness.LateThreshold
}

// AfterStall reports whether an earlier connection to the peer hung, and this link is too
// new to show that the path works again.
func (l *Link) AfterStall() bool { return l.afterStall.Load() }

// Addr returns the remote address of the connection.
func (l *Link) Addr() string { return l.conn.RemoteAddr().String() }

// Heard returns when data last arrived from the peer. If no data has arrived yet, it
// returns when the link was created.
func (l *Link) Heard() time.Time { return l.created.Add(time.Duration(l.lastReceived.Load())) }

// LastPong returns when the peer last answered a ping, which proves that the link works in
// both directions. If the peer has not answered yet, it returns when the link was created.
func (l *Link) LastPong() time.Time { return l.created.Add(time.Duration(l.lastPong.Load())) }

// SentBytes returns the number of bytes written to the connection.
func (l *Link) SentBytes() int64 { return l.sent.Load() }

// RecvBytes returns the number of bytes read from the connection.
func (l *Link) RecvBytes() int64 { return l.received.Load() }

// RTT returns the smoothed round-trip time of pings, including queueing delay. It is 0
// until the first pong arrives.
func (l *Link) RTT() time.Duration { return time.Duration(l.rtt.Load()) }
