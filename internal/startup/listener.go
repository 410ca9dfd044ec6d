// Package startup answers on a node's ports while the node loads its data or waits for a certificate,
// so that a liveness probe does not kill it, and clients wait only for a limited time.
package startup

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/connlimit"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// defaultWait is how long a request waits for the start. Together with quickStart, it is below the
// client's default DialTimeout, so that the client learns why the node does not serve it.
const defaultWait = 3 * time.Second

// WaitLimit returns how long a request waits, given the value of node.Config.StartupWait.
func WaitLimit(setting time.Duration) time.Duration {
	if setting < 0 {
		return 100 * 365 * 24 * time.Hour
	}
	return cmp.Or(setting, defaultWait)
}

const (
	// quickStart is how long connections stay in the kernel's queue. If the node starts within
	// that time, it serves them, so a script's first probe gets the answer of the running node.
	quickStart = time.Second
	// maxWaiting bounds the connections that wait for the start. Further ones are refused at once.
	maxWaiting = 1024
	// spareConns is how many more connections may be open, so that probes are still answered.
	spareConns = 64
	// connTimeout limits the reading of a request, and the writing of a response.
	connTimeout = 2 * time.Second
	// acceptRetry is the pause after a failed accept.
	acceptRetry = 50 * time.Millisecond

	maxHeaderBytes   = 16 << 10
	maxBodyBytes     = 2 << 20
	tlsHandshakeByte = 22 // the first byte of a TLS connection
)

// A Listener holds connections until [Listener.Started] is called, and then passes them to Accept.
// It refuses those that have waited too long.
type Listener struct {
	net.Listener
	activity atomic.Pointer[string]
	refusal  []byte // nil for the API's listener; see Refuse
	opened   time.Time
	limit    time.Duration // of a connection's wait
	waiting  chan struct{} // semaphore for the connections that wait

	certified  chan struct{} // closed once tls is set; nil if the node is not secured
	tls        *tls.Config
	selfSigned func() (*tls.Config, error)

	started chan struct{}
	// handover delivers connections from the accept loop to Accept. It is closed when that loop
	// has exited, and holds no more connections.
	handover chan net.Conn
	cancel   context.CancelFunc
	wg       sync.WaitGroup
}

// Listen starts answering on the API's listener: /livez with 200, the other probes with 503, and
// all other requests with 503 once they have waited for limit. activity says what the node is doing,
// as in "loading its data". A secured node must call SetVault. The caller must close the result.
func Listen(ln net.Listener, limit time.Duration, secured bool, activity string) *Listener {
	l := &Listener{Listener: ln, limit: limit}
	if secured {
		l.certified, l.selfSigned = make(chan struct{}), sync.OnceValues(selfSignedConfig)
	}
	l.SetActivity(activity)
	return l.start()
}

// Refuse is like Listen for another protocol. It answers a connection that has waited for limit with
// refusal. If refusal is empty or the client uses TLS, it only closes the connection.
func Refuse(ln net.Listener, limit time.Duration, refusal string) *Listener {
	return (&Listener{Listener: ln, limit: limit, refusal: append([]byte{}, refusal...)}).start()
}

func (l *Listener) start() *Listener {
	ctx, cancel := context.WithCancel(context.Background())
	l.started, l.handover, l.cancel = make(chan struct{}), make(chan net.Conn), cancel
	l.opened = time.Now()
	l.waiting = make(chan struct{}, min(maxWaiting, connlimit.Files()/16)) // the node needs files to start
	l.wg.Go(func() { l.acceptLoop(ctx) })
	return l
}

// SetActivity changes what the responses say that the node is doing. l may be nil.
func (l *Listener) SetActivity(activity string) {
	if l != nil {
		l.activity.Store(&activity)
	}
}

// Started leaves the waiting connections, and all further ones, to Accept. Call it once.
func (l *Listener) Started() { close(l.started) }

// Accept implements net.Listener. It returns no connection before Started.
func (l *Listener) Accept() (net.Conn, error) {
	if c, ok := <-l.handover; ok {
		return c, nil
	}
	return l.Listener.Accept()
}

// Close implements net.Listener. It may be called more than once.
func (l *Listener) Close() error {
	l.cancel()
	err := l.Listener.Close()
	l.wg.Wait()
	return err
}

func (l *Listener) acceptLoop(ctx context.Context) {
	defer close(l.handover)
	var handlers sync.WaitGroup
	defer handlers.Wait()
	select {
	case <-time.After(quickStart):
	case <-l.started:
	case <-ctx.Done():
	}
	slots := make(chan struct{}, cap(l.waiting)+spareConns)
	// After the start, the loop continues while it has connections, so that a slow one delays no other.
	for ctx.Err() == nil && (!wait.Closed(l.started) || len(slots) > 0) {
		c, err := l.Listener.Accept()
		switch {
		case err != nil:
			_ = wait.Sleep(ctx, acceptRetry) // the loop checks ctx
		case wait.Closed(l.started):
			l.handOver(ctx, c)
		default:
			slots <- struct{}{} // connTimeout frees the spare slots
			handlers.Go(func() {
				defer func() { <-slots }()
				l.handle(ctx, c)
			})
		}
	}
}

func (l *Listener) handOver(ctx context.Context, c net.Conn) {
	select {
	case l.handover <- c:
	case <-ctx.Done():
		c.Close()
	}
}

// handle answers a connection, or passes it to Accept. It ignores errors, because the client sees them.
func (l *Listener) handle(ctx context.Context, raw net.Conn) {
	keepOpen := context.AfterFunc(ctx, func() { raw.Close() })
	defer keepOpen()
	c, deadline := &replayConn{Conn: raw}, time.Now().Add(l.limit)
	c.SetDeadline(time.Now().Add(connTimeout))
	if l.certified != nil && c.startsTLS() {
		secure, err := l.handshake(ctx, c, deadline)
		if err != nil {
			c.Close()
			return
		}
		c = &replayConn{Conn: secure}
	}
	isAPI := l.refusal == nil
	if !isAPI || !isProbe(c) {
		l.await(ctx, c, l.started, deadline)
	}
	switch {
	case wait.Closed(l.started):
		keepOpen()
		c.SetDeadline(time.Time{})
		l.handOver(ctx, c)
	case isAPI:
		l.answer(c)
	default:
		l.refuse(c)
	}
}

// isProbe reports whether the first request on c is a health probe.
func isProbe(c *replayConn) bool {
	req, err := http.ReadRequest(bufio.NewReader(io.LimitReader(&peeker{conn: c}, maxHeaderBytes)))
	return err == nil && (req.URL.Path == "/livez" || req.URL.Path == "/readyz" || req.URL.Path == "/safe-to-stop")
}

// await blocks until event is closed, the deadline passes or the client is gone, and then gives c
// a new connTimeout. It does not block if too many connections are waiting.
func (l *Listener) await(ctx context.Context, c *replayConn, event <-chan struct{}, deadline time.Time) {
	select {
	case l.waiting <- struct{}{}:
		defer func() { <-l.waiting }()
	default:
		return
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	c.SetReadDeadline(time.Time{})
	var reader sync.WaitGroup
	reader.Go(func() {
		err := c.fill(maxReadAhead)
		if err == nil {
			return
		}
		if errors.Is(err, io.EOF) && len(c.unread) > 0 { // a client such as nc closes only its own direction, and still reads
			_ = wait.Sleep(ctx, defaultWait) // either outcome ends the wait
		}
		cancel()
	})
	select {
	case <-event:
	case <-ctx.Done():
	}
	cancel()
	c.SetReadDeadline(time.Unix(1, 0)) // ends the read
	reader.Wait()
	c.SetDeadline(time.Now().Add(connTimeout))
}

// refuse sends l.refusal on c, and closes c.
func (l *Listener) refuse(c *replayConn) {
	defer c.Close()
	if len(l.refusal) == 0 || c.fill(1) != nil || c.startsTLS() {
		return
	}
	c.Write(l.refusal)
	io.CopyN(io.Discard, c, maxBodyBytes) // closing with unread data could reset the connection before the refusal is read
}

// answer serves one request on c, and closes c.
func (l *Listener) answer(c net.Conn) {
	defer c.Close()
	limited := &io.LimitedReader{R: c, N: maxHeaderBytes}
	req, err := http.ReadRequest(bufio.NewReader(limited))
	if err != nil {
		return
	}
	l.response(req).Write(c)
	limited.N = maxBodyBytes
	io.Copy(io.Discard, req.Body) // closing with unread data could reset the connection before the response is read
}

func (l *Listener) response(req *http.Request) *http.Response {
	status, contentType := http.StatusServiceUnavailable, "text/plain; charset=utf-8"
	reason := "the node is starting: it is " + *l.activity.Load()
	var body string
	switch req.URL.Path {
	case "/livez":
		status, body = http.StatusOK, "ok"
	case "/readyz":
		if body = "not ready"; req.URL.Query().Has("verbose") {
			body += ": " + reason
		}
	case "/safe-to-stop":
		body = "not safe to stop: " + reason
	default:
		text, _ := json.Marshal(map[string]map[string]string{"error": {"code": "joining", "message": reason}}) // strings always encode
		contentType, body = "application/json", string(text)
	}
	body += "\n"
	return &http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Request: req, Close: true,
		Header: http.Header{"Content-Type": {contentType}}, ContentLength: int64(len(body)), Body: io.NopCloser(strings.NewReader(body)),
	}
}
