package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/body"
	"github.com/meshkv/meshkv/internal/model/sessionlabel"
)

const (
	// maxStrongBody limits the size of a JSON request body. It is large enough for 1
	// MiB of data in base64.
	maxStrongBody = 2 << 20
	// maxLockWait bounds how long one request may wait for a lock.
	maxLockWait = time.Hour
	// lockPollInterval is the longest that one CallAcquire blocks in the node.
	lockPollInterval = 30 * time.Second
	// abortTimeout limits the call that withdraws a lock request.
	abortTimeout = 5 * time.Second
)

// reserveBody counts a request's body, of at most limit bytes, against MaxInflightBytes
// until the request is finished.
func (s *Server) reserveBody(r *http.Request, c *call, limit int64) error {
	size := r.ContentLength
	if size < 0 || size > limit {
		size = limit // assume the worst if the length is unknown or too large
	}
	if !s.inflightShare(r.RemoteAddr).Acquire(size) {
		s.metrics.rejected(rejectInflight)
		return errTooManyInflight
	}
	c.reserved = size
	return nil
}

// releaseBody undoes reserveBody. It may be called more than once.
func (s *Server) releaseBody(r *http.Request, c *call) {
	if c.reserved > 0 {
		s.inflightShare(r.RemoteAddr).Add(-c.reserved)
		c.reserved = 0
	}
}

// readJSON validates the query parameters and decodes the request body into v. shape is
// an example body for error messages.
func (s *Server) readJSON(w http.ResponseWriter, r *http.Request, c *call, q *query, v any, shape string) error {
	if err := cmp.Or(q.finish(), s.reserveBody(r, c, maxStrongBody)); err != nil {
		return err
	}
	if r.ContentLength > maxStrongBody {
		return fmt.Errorf("%w: the request body is %d bytes, the limit is %d bytes", client.ErrTooLarge, r.ContentLength, maxStrongBody)
	}
	d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxStrongBody))
	d.DisallowUnknownFields()
	err := d.Decode(v)
	if err == nil {
		err = checkEnd(d)
	}
	var large *http.MaxBytesError
	switch {
	case err == nil, errors.Is(err, io.EOF): // an empty body leaves v unchanged
		return nil
	case errors.As(err, &large):
		return fmt.Errorf("%w: the request body is larger than %d bytes", client.ErrTooLarge, maxStrongBody)
	case errors.Is(err, errServiceObjects):
		return err
	}
	return fmt.Errorf("%w: the body must be %s: %w", client.ErrBadRequest, shape, body.Explain(nil, err))
}

// checkEnd reads the rest of a body whose value d has decoded, and returns an error if more text follows.
// It ignores a read error, because the value is complete.
func checkEnd(d *json.Decoder) error {
	if !d.More() {
		return nil
	}
	rest, _ := io.ReadAll(d.Buffered()) // cannot fail: it reads from memory
	if len(bytes.Trim(rest, " \t\r\n")) == 0 {
		return nil
	}
	return errors.New("the body has more than one value; send a single JSON object")
}

// respondStrong validates the query parameters, executes a call on a strong keyspace,
// and writes render(reply) as JSON.
func (s *Server) respondStrong(ctx context.Context, w http.ResponseWriter, c *call, q *query, req *client.StrongCall, render func(*client.StrongReply) any) error {
	if err := q.finish(); err != nil {
		return err
	}
	reply, err := s.StrongCall(ctx, c.keyspace, req)
	if err != nil {
		return err
	}
	return writeJSON(w, render(&reply))
}

// always returns a render function for respondStrong that ignores the reply and returns
// v.
func always(v any) func(*client.StrongReply) any {
	return func(*client.StrongReply) any { return v }
}

func (s *Server) postTxn(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id := q.requestID()
	var req body.Txn
	if err := s.readJSON(w, withObjectLimit(r, maxTxnObjects, errTxnObjects), c, q, &req, body.TxnShape); err != nil {
		return err
	}
	txn, err := req.Txn()
	if err != nil {
		return err
	}
	return s.respondStrong(ctx, w, c, q, &client.StrongCall{Kind: client.CallTxn, Request: id, Txn: txn}, func(r *client.StrongReply) any { return r.Txn })
}

// renderSession returns the JSON response for the session in r.
func renderSession(r *client.StrongReply) any {
	return sessionJSON{r.Session.String(), (time.Duration(r.TTL) * time.Millisecond).String()}
}

func (s *Server) postSession(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id := q.requestID()
	body := sessionBody{body.Duration(15 * time.Second)}
	if err := s.readJSON(w, r, c, q, &body, `{"ttl":"15s"}`); err != nil {
		return err
	}
	if ttl := time.Duration(body.TTL); ttl < client.MinSessionTTL || ttl > client.MaxLeaseTTL {
		return fmt.Errorf("%w: session ttl must be from %s to %s", client.ErrBadRequest, client.MinSessionTTL, client.MaxLeaseTTL)
	}
	grant := &client.StrongCall{Kind: client.CallGrant, Request: id, TTL: time.Duration(body.TTL).Milliseconds(), Label: sessionlabel.Remote(r.RemoteAddr)}
	return s.respondStrong(ctx, w, c, q, grant, renderSession)
}

// sessionOf parses the session ID in the request path.
func sessionOf(c *call) (client.SessionID, error) {
	id, err := client.ParseSessionID(c.key)
	if err != nil {
		return 0, fmt.Errorf("%w: the path must be /v1/session/KEYSPACE/ID, where ID is the session's id", client.ErrBadRequest)
	}
	return id, nil
}

func (s *Server) putSession(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id, err := sessionOf(c)
	if err != nil {
		return err
	}
	return s.respondStrong(ctx, w, c, q, &client.StrongCall{Kind: client.CallKeepAlive, Session: id, Label: sessionlabel.Remote(r.RemoteAddr)}, renderSession)
}

func (s *Server) deleteSession(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	request := q.requestID()
	id, err := sessionOf(c)
	if err != nil {
		return err
	}
	return s.respondStrong(ctx, w, c, q, &client.StrongCall{Kind: client.CallRevoke, Request: request, Session: id}, always(sessionEndedJSON{true, id.String()}))
}

// A claimBody is the body of a POST that acquires a lock or campaigns in an election.
type claimBody struct {
	Session  body.Session  `json:"session"`
	Wait     body.Duration `json:"wait"`
	Value    *string       `json:"value"`
	ValueB64 *[]byte       `json:"value_b64"`
	Mode     string        `json:"mode"`
	Places   uint64        `json:"places"`
	Delay    body.Duration `json:"delay"`
	Claim    uint64        `json:"claim"`
}

func (b *claimBody) call(name string) (*client.StrongCall, error) {
	value, err := body.Text{Text: b.Value, B64: b.ValueB64}.Bytes("value")
	if err != nil {
		return nil, err
	}
	call := &client.StrongCall{
		Kind: client.CallAcquire, Name: name, Session: client.SessionID(b.Session), Claim: b.Claim, Value: value,
		Places: b.Places, Delay: (time.Duration(b.Delay) + time.Millisecond - 1).Milliseconds(),
	}
	switch b.Mode {
	case "", "exclusive":
		call.Mode = client.Exclusive
	case "shared":
		call.Mode = client.Shared
	case "place":
		call.Mode = client.Place
	default:
		return nil, fmt.Errorf("%w: the lock's mode must be exclusive, shared or place (one permit of a semaphore)", client.ErrBadRequest)
	}
	switch {
	case call.Session == 0:
		return nil, fmt.Errorf("%w: a lock requires a session: create one with POST /v1/session/KEYSPACE and pass its id as session", client.ErrBadRequest)
	case (call.Mode == client.Place) != (b.Places > 0):
		return nil, fmt.Errorf("%w: the field places (the semaphore's size) is required for a semaphore (mode \"place\"), and not allowed with other modes", client.ErrBadRequest)
	case time.Duration(b.Delay) > client.MaxSessionTTL:
		return nil, fmt.Errorf("%w: the lock's delay must be at most %s", client.ErrBadRequest, client.MaxSessionTTL)
	case time.Duration(b.Wait) > maxLockWait:
		return nil, fmt.Errorf("%w: the field wait must be at most %s; repeat the request to wait longer", client.ErrBadRequest, maxLockWait)
	}
	return call, nil
}

// claim requests a lock and waits for the grant. If that fails, it withdraws the
// request.
func (s *Server) claim(w http.ResponseWriter, r *http.Request, c *call, q *query) (*client.StrongCall, client.StrongReply, error) {
	timeout := q.duration("timeout")
	limitBody(w, r, s.opts.Timeout)
	var body claimBody
	if err := s.readJSON(w, r, c, q, &body, `{"session":"7","wait":"10s","value":"text"}`); err != nil {
		return nil, client.StrongReply{}, err
	}
	call, err := body.call(c.key)
	if err != nil {
		return nil, client.StrongReply{}, err
	}
	maxWait := time.Duration(body.Wait)
	if timeout == 0 {
		timeout = s.opts.Timeout + maxWait
	}
	// Extend the write deadline to cover the wait for the lock. The read deadline needs
	// no change, because it was cleared when the body had been read. Ignore the error,
	// which only httptest's recorder returns.
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout + s.opts.WriteTimeout))
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	ctx, stop := s.untilDraining(ctx)
	defer stop()
	reply, placed, err := s.awaitGrant(ctx, c.keyspace, call, maxWait)
	if err == nil && reply.Token == 0 {
		err = errNotObtained
	}
	if err == nil || !placed || errors.Is(err, client.ErrSessionLost) {
		return call, reply, err
	}
	back, cancelBack := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancelBack()
	_, aerr := s.StrongCall(back, c.keyspace, &client.StrongCall{Kind: client.CallAbort, Name: call.Name, Session: call.Session, Claim: call.Claim})
	switch {
	case aerr != nil && !errors.Is(aerr, client.ErrNotHeld) && !errors.Is(aerr, client.ErrSessionLost):
		err = fmt.Errorf("%w: the lock request could not be withdrawn, so the session may hold the lock: %w", client.ErrUnknownOutcome, err)
	case errors.Is(err, client.ErrUnknownOutcome) && errors.Is(aerr, client.ErrNotHeld):
		err = fmt.Errorf("the lock request may still take effect; repeat the request, or end the session to be sure that it holds no lock: %w", err)
	case context.Cause(ctx) == client.ErrDraining:
		err = client.ErrDraining
	case errors.Is(err, client.ErrUnknownOutcome):
		err = errNotObtained // the lock request was withdrawn, so the outcome is known now
	}
	return call, reply, err
}

var errNotObtained = fmt.Errorf("%w: the lock was not obtained in time", client.ErrConflict)

// awaitGrant repeats a lock request until it is granted or maxWait has elapsed. The
// result placed is true if the request may have been queued or granted.
func (s *Server) awaitGrant(ctx context.Context, keyspace string, call *client.StrongCall, maxWait time.Duration) (reply client.StrongReply, placed bool, err error) {
	call.Try = maxWait <= 0
	deadline := time.Now().Add(maxWait)
	for {
		left := max(time.Until(deadline), 0)
		call.Wait = min(left, lockPollInterval).Milliseconds()
		start := time.Now()
		reply, err := s.StrongCall(ctx, keyspace, call)
		placed = placed || err == nil || errors.Is(err, client.ErrUnknownOutcome) || ctx.Err() != nil
		if err != nil || reply.Token != 0 || left <= lockPollInterval {
			return reply, placed, err
		}
		if time.Since(start) < lockPollInterval/2 { // the node did not block; avoid a busy loop
			if err := wait.Sleep(ctx, time.Second); err != nil {
				return reply, placed, err
			}
		}
	}
}

// untilDraining returns a context that is also canceled, with the cause
// client.ErrDraining, when the server shuts down.
func (s *Server) untilDraining(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.draining, func() { cancel(client.ErrDraining) })
	return ctx, func() { stop(); cancel(nil) }
}

func (s *Server) postLock(_ context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	claim, reply, err := s.claim(w, r, c, q)
	if err != nil {
		return err
	}
	return writeJSON(w, lockGrantedJSON{reply.Token, claim.Session.String(), client.Version{Seq: reply.Revision}.String()})
}

func (s *Server) postElection(_ context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	claim, reply, err := s.claim(w, r, c, q)
	if err != nil {
		return err
	}
	return writeJSON(w, client.Leader{Known: true, Elected: true, Value: claim.Value, Token: reply.Token, Session: claim.Session})
}

// deleteLock releases a lock or resigns from an election. The HTTP request identifies
// the holder either by fencing token or by lease session. If it gives a session that is
// still waiting for the lock, deleteLock withdraws that session's lock request.
func (s *Server) deleteLock(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	call := &client.StrongCall{Kind: client.CallAbort, Name: c.key, Session: q.session(), Request: q.requestID()}
	call.Claim, _ = q.number("claim")
	token, byToken := q.number("token")
	if err := q.finish(); err != nil {
		return err
	}
	switch {
	case byToken:
		call.Kind, call.Token = client.CallRelease, client.FencingToken(token)
	case call.Session == 0:
		return fmt.Errorf("%w: pass the parameter session or token to identify the lock's holder", client.ErrBadRequest)
	}
	return s.respondStrong(ctx, w, c, q, call, always(lockReleasedJSON{c.key, true}))
}

func (s *Server) getLock(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	return s.respondStrong(ctx, w, c, q, &client.StrongCall{Kind: client.CallLockInfo, Name: c.key}, func(r *client.StrongReply) any {
		return client.LockInfo{Name: c.key, Holders: r.Holders, Waiting: r.Waiting}
	})
}

// observe returns an Observer of the election for one request, and a function that
// releases it.
func (s *Server) observe(ctx context.Context, c *call) (client.Observer, func(), error) {
	h := client.NewStrong(s, strongName{name: c.keyspace})
	o, err := h.Observe(ctx, c.key)
	if err != nil {
		return nil, nil, err
	}
	return o, func() {
		o.Close()
		h.Close(ctx) // cannot fail: the handle has no sessions
	}, nil
}

// strongName is a stub Keyspace that implements only Name. That is enough for
// client.NewStrong, as long as the handle is not used to read or write keys.
type strongName struct {
	client.Keyspace
	name string
}

func (n strongName) Name() string { return n.name }

func (s *Server) getElection(ctx context.Context, w http.ResponseWriter, _ *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	o, done, err := s.observe(ctx, c)
	if err != nil {
		return err
	}
	defer done()
	leader, err := o.Next(ctx)
	if err != nil {
		return err
	}
	return writeJSON(w, leader)
}

func (s *Server) putElection(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	id := q.requestID()
	var req proclaimBody
	if err := s.readJSON(w, r, c, q, &req, `{"token":7,"value":"text"}`); err != nil {
		return err
	}
	value, err := body.Text{Text: req.Value, B64: req.ValueB64}.Bytes("value")
	if err != nil {
		return err
	}
	if req.Token == 0 {
		return fmt.Errorf("%w: the field token must be the fencing token with which the election was won", client.ErrBadRequest)
	}
	call := &client.StrongCall{Kind: client.CallProclaim, Request: id, Name: c.key, Token: req.Token, Value: value}
	return s.respondStrong(ctx, w, c, q, call, always(proclaimedJSON{c.key, true}))
}

// watchElection streams the election's leader, one line per change, until the client
// disconnects or the server shuts down.
func (s *Server) watchElection(ctx context.Context, w http.ResponseWriter, r *http.Request, c *call, q *query) error {
	if err := q.finish(); err != nil {
		return err
	}
	release, err := s.admitWatch(overHTTP, r.RemoteAddr)
	if err != nil {
		return err
	}
	defer release()
	ctx, stop := s.untilDraining(ctx)
	defer stop()
	o, done, err := s.observe(ctx, c)
	if err != nil {
		return err
	}
	defer done()
	out := newLineStream(w, s.opts.WriteTimeout, accepts(r, "text/event-stream"))
	var last client.Leader
	for said := false; ; {
		silence, cancel := context.WithTimeout(ctx, s.opts.Heartbeat)
		leader, err := o.Next(silence)
		quiet := silence.Err() != nil && ctx.Err() == nil
		cancel()
		switch {
		case err == nil:
			last, said = leader, true
		case quiet && said:
			leader = last // repeat the state as a heartbeat
		case quiet:
			continue
		case context.Cause(ctx) == client.ErrDraining:
			return out.fail(client.ErrDraining)
		default:
			return out.fail(err)
		}
		if err := out.line("leader", "", leader); err != nil {
			return err
		}
		s.metrics.events[overHTTP].Inc()
		if err := out.flush(); err != nil {
			return err
		}
	}
}
