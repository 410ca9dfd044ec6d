// Package startup answers on a node's ports while the node loads its data or waits for a certificate,
// so that a liveness probe does not kill it, and clients do not hang.
package startup

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// quickStart is how long connections stay in the kernel's queue. If the node starts within
	// that time, it serves them, so a script may send a request as soon as the port is open.
	quickStart = time.Second
	// maxConns bounds the connections being answered. Further ones wait in the kernel's queue.
	maxConns = 64
	// connTimeout limits one connection, which carries one request.
	connTimeout = 2 * time.Second
	// acceptRetry is the pause after a failed accept.
	acceptRetry = 50 * time.Millisecond

	maxHeaderBytes   = 16 << 10
	maxBodyBytes     = 2 << 20
	tlsHandshakeByte = 22 // the first byte of a TLS connection
)

// A Listener answers connections by itself until [Listener.Started] is called.
type Listener struct {
	net.Listener
	tls      *tls.Config // nil if the node is not secured
	activity atomic.Pointer[string]
	refusal  []byte // nil for the API's listener; see Refuse

	started chan struct{}
	// handover delivers the connection, if any, for which the accept loop was waiting when the
	// node started. It is closed when that loop has exited.
	handover chan net.Conn
	cancel   context.CancelFunc
	wg       sync.WaitGroup
}

// Listen starts answering on the API's listener: /livez with 200, and all other requests with 503.
// config is nil if the node serves no TLS. activity says what the node is doing, as in "loading
// its data". The caller must close the result.
func Listen(ln net.Listener, config *tls.Config, activity string) *Listener {
	l := &Listener{Listener: ln, tls: config}
	l.SetActivity(activity)
	return l.start()
}

// Refuse is like Listen for another protocol. It answers the first bytes of a connection with
// refusal. If refusal is empty or the client uses TLS, it only closes the connection.
func Refuse(ln net.Listener, refusal string) *Listener {
	return (&Listener{Listener: ln, refusal: append([]byte{}, refusal...)}).start()
}

func (l *Listener) start() *Listener {
	ctx, cancel := context.WithCancel(context.Background())
	l.started, l.handover, l.cancel = make(chan struct{}), make(chan net.Conn, 1), cancel
	l.wg.Go(func() { l.acceptLoop(ctx) })
	return l
}

// SetActivity changes what the responses say that the node is doing. l may be nil.
func (l *Listener) SetActivity(activity string) {
	if l != nil {
		l.activity.Store(&activity)
	}
}

// Started leaves all further connections to Accept. Call it once.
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
	for c := range l.handover {
		c.Close()
	}
	return err
}

func (l *Listener) acceptLoop(ctx context.Context) {
	defer close(l.handover)
	select {
	case <-time.After(quickStart):
	case <-l.started:
	case <-ctx.Done():
	}
	slots := make(chan struct{}, maxConns)
	for ctx.Err() == nil && !wait.Closed(l.started) {
		slots <- struct{}{} // a slot is free within connTimeout
		c, err := l.Listener.Accept()
		switch {
		case err != nil:
			<-slots
			_ = wait.Sleep(ctx, acceptRetry) // the loop checks ctx
		case wait.Closed(l.started):
			l.handover <- c
		default:
			l.wg.Go(func() {
				defer func() { <-slots }()
				defer context.AfterFunc(ctx, func() { c.Close() })()
				if l.refusal != nil {
					l.refuse(c)
				} else {
					l.answer(c)
				}
			})
		}
	}
}

// refuse sends l.refusal on c, and closes c. It ignores errors, because the client sees them.
func (l *Listener) refuse(c net.Conn) {
	defer c.Close()
	c.SetDeadline(time.Now().Add(connTimeout))
	var first [1]byte
	if len(l.refusal) == 0 {
		return
	}
	if _, err := io.ReadFull(c, first[:]); err != nil || first[0] == tlsHandshakeByte {
		return
	}
	c.Write(l.refusal)
	io.CopyN(io.Discard, c, maxBodyBytes) // closing with unread data could reset the connection before the refusal is read
}

// answer serves one request on c, and closes c. It ignores errors, because the client sees them.
func (l *Listener) answer(c net.Conn) {
	defer func() { c.Close() }()
	c.SetDeadline(time.Now().Add(connTimeout))
	peeked := peekedConn{c, bufio.NewReader(c)}
	if first, err := peeked.r.Peek(1); err == nil && first[0] == tlsHandshakeByte && l.tls != nil {
		c = tls.Server(peeked, l.tls)
	} else {
		c = peeked
	}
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

// A peekedConn is a connection that is read through a buffer.
type peekedConn struct {
	net.Conn
	r *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.r.Read(b) }
