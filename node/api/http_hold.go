package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/jsonlimit"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/body"
	"github.com/meshkv/meshkv/internal/services/hold"
)

// A hold is one HTTP request that stays open. The kernel closes the connection of a process
// that dies, so a client on this machine needs no keepalives. The constants apply to clients
// on other machines, which can vanish without a trace, or lose only their connection.
const (
	holdKeepalive    = time.Second
	missedKeepalives = 3
	holdGrace        = 2 * time.Second // how long an entry outlives a connection that was lost
)

const holdShape = `{"service":{"name":"web","port":8080}} or {"keyspace":"KS","key":"KEY","value":"VALUE"}`

type holdBody struct {
	Service  *client.Service `json:"service"`
	Keyspace string          `json:"keyspace"`
	Key      *string         `json:"key"`
	KeyB64   *[]byte         `json:"key_b64"`
	Value    *string         `json:"value"`
	ValueB64 *[]byte         `json:"value_b64"`
}

// A holdEvent is one line of the response to a hold.
type holdEvent struct {
	KeepaliveMs *int64 `json:"keepalive_ms,omitempty"` // only in the first event
	Type        string `json:"type"`                   // held, heartbeat or released
}

func (e holdEvent) send(out *lineStream) error { return cmp.Or(out.line(e.Type, "", e), out.flush()) }

// A holdClient describes how the node learns that the client of a hold is gone.
type holdClient struct {
	streaming bool          // the request body stays open
	keepalive time.Duration // how often the client must send a byte; 0 for never
	probed    *net.TCPConn  // the connection, if only TCP can detect the loss of the client's machine
}

// errReleased means that the client ended its hold deliberately.
var errReleased = errors.New("the client released the entry")

// postHold creates an entry, and removes it when the request ends.
//
// With the parameter stream, the request body stays open after the entry's JSON. Further
// bytes are keepalives, and the end of the body releases the entry. Without it, only TCP
// keepalives detect a machine that is gone.
func (s *Server) postHold(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	streaming, rc := q.bool("stream"), http.NewResponseController(w)
	w.Header().Set("Connection", "close")
	// Only httptest's recorder fails this call and those that set deadlines.
	_ = rc.EnableFullDuplex()
	if err := q.finish(); err != nil {
		return err
	}
	release, err := s.admitWatch(overHTTP, r.RemoteAddr)
	if err != nil {
		return err
	}
	defer release()
	entry, err := s.readHold(w, r, c, streaming)
	if err != nil {
		return err
	}
	peer, remote := remotePeer(r)
	if remote && entry.Service != nil && entry.Service.Address == "" {
		entry.Service.Address = peer.String()
	}
	h, err := s.openHold(ctx, entry)
	if err != nil {
		return err
	}

	from := holdClient{streaming: streaming}
	if remote && streaming {
		from.keepalive = holdKeepalive
	} else if remote {
		from.probed = probeByTCP(r)
	}
	out := newLineStream(w, s.opts.WriteTimeout, accepts(r, "text/event-stream"))
	cause := s.awaitHoldEnd(ctx, out, r, entry, from)
	if cause == errClientGone && remote {
		if err := wait.Sleep(s.draining, holdGrace); err != nil {
			cause = client.ErrDraining
		}
	}
	switch {
	case cause == client.ErrDraining:
		h.Abandon()
		return out.fail(client.ErrDraining)
	case cause == errClientGone:
		return streamed(h.Close())
	case cause != errReleased:
		return out.fail(errors.Join(cause, h.Close()))
	}
	if err := h.Close(); err != nil {
		return out.fail(err)
	}
	return holdEvent{Type: "released"}.send(out)
}

// readHold decodes the entry at the start of the request body.
func (s *Server) readHold(w http.ResponseWriter, r *http.Request, c *call, streaming bool) (e client.HoldEntry, err error) {
	if err := s.reserveBody(r, c, maxStrongBody); err != nil {
		return e, err
	}
	defer s.releaseBody(r, c) // the request stays open for long, so do not count its body that long
	rc := http.NewResponseController(w)
	_ = rc.SetReadDeadline(time.Now().Add(s.opts.Timeout))
	var b holdBody
	d := json.NewDecoder(jsonlimit.Objects(io.LimitReader(r.Body, maxStrongBody), maxServiceObjects, errServiceObjects))
	d.DisallowUnknownFields()
	if err = d.Decode(&b); err == nil && !streaming {
		err = checkEnd(d) // reading to the end also starts the detection of a disconnect
	}
	if errors.Is(err, errServiceObjects) {
		return e, err
	} else if err != nil {
		return e, fmt.Errorf("%w: the body must be %s: %w", client.ErrBadRequest, holdShape, body.Explain(nil, err))
	}
	_ = rc.SetReadDeadline(time.Time{})
	key, keyErr := body.Text{Text: b.Key, B64: b.KeyB64}.Bytes("key")
	value, err := body.Text{Text: b.Value, B64: b.ValueB64}.Bytes("value")
	return client.HoldEntry{Service: b.Service, Keyspace: b.Keyspace, Key: string(key), Value: value}, cmp.Or(keyErr, err)
}

func (s *Server) openHold(ctx context.Context, e client.HoldEntry) (*hold.Hold, error) {
	if s.opts.Holds == nil {
		return nil, errNoServices
	}
	if err := s.checkHold(ctx, e); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.opts.Timeout)
	defer cancel()
	return s.opts.Holds.Open(ctx, e)
}

// checkHold returns an error unless the client may write the entry.
func (s *Server) checkHold(ctx context.Context, e client.HoldEntry) error {
	switch {
	case s.guard == nil:
		return nil
	case e.Service != nil:
		return s.guard.checkServiceWrite(e.Service.Name)
	case e.Keyspace == "":
		return nil // the entry is invalid, and Table.Open says why
	}
	return s.guard.check(ctx, &client.Call{Op: client.OpPut, Keyspace: e.Keyspace, Key: e.Key})
}

// awaitHoldEnd confirms the hold, sends heartbeats, and returns why the hold must end.
func (s *Server) awaitHoldEnd(ctx context.Context, out *lineStream, r *http.Request, e client.HoldEntry, from holdClient) error {
	if err := (holdEvent{Type: "held", KeepaliveMs: new(from.keepalive.Milliseconds())}).send(out); err != nil {
		return errClientGone
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	held, end := context.WithCancelCause(context.Background())
	defer end(nil)
	if s.guard != nil {
		wg.Go(func() {
			for held.Err() == nil {
				permissions := s.guard.principal.permissions()
				if err := s.checkHold(held, e); err != nil {
					end(err)
				}
				permissions.awaitChange(held.Done())
			}
		})
	}
	received := make(chan struct{}, 1)
	if from.streaming {
		wg.Go(func() { end(readKeepalives(r.Body, received)) })
		defer out.rc.SetReadDeadline(time.Unix(1, 0)) // ends the read
	}
	heartbeat, space, stop := startHeartbeats(out, func() { end(errClientGone) })
	defer stop()
	onIdle := heartbeat
	if s.opts.Holds.Quiet() && !out.sse { // a space would corrupt the next server-sent event
		onIdle = space
	}
	idle := time.NewTicker(s.opts.Heartbeat)
	defer idle.Stop()
	var silent, ackDue <-chan time.Time
	if from.keepalive > 0 {
		silent = time.After(missedKeepalives * from.keepalive)
	}
	for {
		select {
		case <-s.draining.Done():
			return client.ErrDraining
		case <-held.Done():
			return context.Cause(held)
		case <-silent:
			return errClientGone
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) { // the request had the parameter timeout
				return errReleased
			}
			return errClientGone
		case <-received:
			if silent != nil {
				silent = time.After(missedKeepalives * from.keepalive)
			}
			idle.Reset(s.opts.Heartbeat)
			heartbeat()
		case <-idle.C: // HTTP clients and proxies close a response that stays silent
			onIdle()
			if from.probed != nil && ackDue == nil {
				ackDue = time.After(missedKeepalives * holdKeepalive)
			}
		case <-ackDue: // the kernel sends no TCP keepalives while it retransmits a heartbeat
			if ackDue = nil; awaitsAck(from.probed, holdKeepalive) {
				return errClientGone
			}
		}
	}
}

// startHeartbeats starts a goroutine that owns out until stop returns, and writes an event after
// each call of heartbeat, and a space after each call of space. Its writes have no deadline, because
// a client that never reads the response keeps its hold.
func startHeartbeats(out *lineStream, failed func()) (heartbeat, space, stop func()) {
	timeout, due, spaceDue := out.timeout, make(chan struct{}, 1), make(chan struct{}, 1)
	out.timeout = 0
	_ = out.rc.SetWriteDeadline(time.Time{})
	var writer sync.WaitGroup
	writer.Go(func() {
		var err error
		for err == nil {
			select {
			case _, open := <-due:
				if !open {
					return
				}
				err = holdEvent{Type: "heartbeat"}.send(out)
			case <-spaceDue:
				err = cmp.Or(out.buf.WriteByte(' '), out.flush())
			}
		}
		failed()
	})
	return func() { wait.Notify(due) }, func() { wait.Notify(spaceDue) }, func() {
		close(due)
		_ = out.rc.SetWriteDeadline(time.Now().Add(holdKeepalive)) // ends a blocked write
		writer.Wait()
		out.timeout = timeout
	}
}

// readKeepalives notifies received of each piece of the body, and returns why the body ended.
func readKeepalives(body io.Reader, received chan<- struct{}) error {
	for buf := make([]byte, 64); ; {
		switch _, err := body.Read(buf); {
		case err == io.EOF:
			return errReleased
		case err != nil:
			return errClientGone
		}
		wait.Notify(received)
	}
}

// remotePeer returns the client's address, and whether the client is on another machine.
func remotePeer(r *http.Request) (netip.Addr, bool) {
	peer, err := netip.ParseAddrPort(r.RemoteAddr)
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	addr := peer.Addr().Unmap().WithZone("")
	return addr, err == nil && local != nil && !addr.IsLoopback() && addr != local.AddrPort().Addr().Unmap().WithZone("")
}

// probeByTCP makes the kernel close the request's connection if the client's machine stops
// answering, about as soon as missing keepalives would end the hold. It returns the
// connection, or nil if that does not use TCP.
func probeByTCP(r *http.Request) *net.TCPConn {
	conn, _ := r.Context().Value(peerKey{}).(net.Conn)
	for {
		switch c := conn.(type) {
		case *countedConn:
			conn = c.Conn
		case *peekedConn:
			conn = c.Conn
		case interface{ NetConn() net.Conn }:
			conn = c.NetConn()
		case *net.TCPConn:
			// On failure, the listener's default keepalives still apply.
			_ = c.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: holdKeepalive, Interval: holdKeepalive, Count: missedKeepalives - 1})
			return c
		default:
			return nil
		}
	}
}
