package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/base/features"
)

// maxBody is the largest value that any keyspace accepts. A keyspace may have a lower
// limit.
const maxBody = 3 << 19

// serveHTTP routes by the escaped path: a key may hold slashes, dots and any
// other bytes, so the path must not be cleaned.
func (s *Server) serveHTTP(w http.ResponseWriter, r *http.Request) {
	path := r.URL.EscapedPath()
	if s.opts.Security != nil {
		v := s.principalOf(r)
		s = s.as(v)
		if s.opts.Permissive {
			defer func() { s.unauthorized.release(v, time.Now()) }()
		}
	}
	if !s.admitRequest(w, r, path) {
		return
	}
	if err := s.checkNotProbe(r); err != nil && path != "/livez" && (path != "/readyz" || r.URL.RawQuery != "") {
		s.fail(w, err)
		return
	}
	if path == wire.Path { // browsers cannot request this upgrade, so it needs no cross-site check
		s.serveNative(w, r)
		return
	}
	if err := s.browsers.check(r); err != nil {
		s.fail(w, err)
		s.served(overHTTP, opOther, "", r, err, 0)
		return
	}
	if (path == "/" || strings.HasPrefix(path, "/ui")) && !s.opts.Nodes && serveUI(w, r) {
		return
	}
	switch path {
	case "/livez":
		s.serveLive(w, r)
		return
	case "/readyz":
		s.serveReady(w, r)
		return
	case "/safe-to-stop":
		s.serveSafeToStop(w, r)
		return
	case "/metrics":
		s.serveMetrics(w, r)
		return
	}
	c, err := routeOf(r.Method, path)
	if err != nil && !features.HTTP {
		err = fmt.Errorf("%w: %w; use the Go client, the CLI, or another node", client.ErrBadRequest, features.Missing("the HTTP API and the web UI", "meshkv_nohttp"))
	}
	if s.guard != nil && !c.public() {
		err = cmp.Or(s.guard.requireAnyPermission(), err, s.guard.checkBrowserSession(r, c)) // check credentials before reading the request body
	}
	if err == nil && !c.op.staysOpen() && c.op != opLeave {
		// Shutdown does not wait for requests that stay open and leave requests, which end by
		// themselves.
		if !s.beginRequest() {
			err = client.ErrDraining
		} else {
			defer s.endRequest()
		}
	} else if err == nil && s.isDraining() {
		err = client.ErrDraining
	}
	if errors.Is(err, client.ErrDraining) {
		s.metrics.rejected(rejectDraining)
	}
	start := time.Now()
	if err == nil {
		err = s.serveCall(w, r, c)
	} else {
		s.fail(w, err)
	}
	s.served(overHTTP, c.op, c.keyspace, r, err, time.Since(start))
}

// A call is an HTTP request that has been matched to a route.
type call struct {
	*route
	keyspace string
	key      string
	reserved int64 // body bytes counted against MaxInflightBytes
}

// errStreamed wraps an error that occurred after the response started, so no error
// response must be written.
type errStreamed struct{ error }

func (e errStreamed) Unwrap() error { return e.error }

func streamed(err error) error {
	if err == nil {
		return nil
	}
	return errStreamed{err}
}

// serveCall runs the handler of c with the request's timeout, and writes an error
// response if it fails.
func (s *Server) serveCall(w http.ResponseWriter, r *http.Request, c *call) error {
	q := parseQuery(r)
	q.opaque = s.opaqueRequests
	timeout := q.duration("timeout")
	if timeout == 0 && !c.op.staysOpen() {
		timeout = s.opts.Timeout
	}
	ctx := r.Context()
	if timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if !c.op.staysOpen() {
		limitBody(w, r, timeout)
		// Ignore the error, which only httptest's recorder returns.
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(timeout + s.opts.WriteTimeout))
	}
	defer s.releaseBody(r, c)
	err := c.serve(s, ctx, w, r, c, q)
	var streamed errStreamed
	if err != nil && !errors.As(err, &streamed) {
		s.fail(w, err)
	}
	return err
}

// limitBody sets the deadline for reading a request's body. It sets none if there is no
// body. In that case net/http is already reading from the connection to detect a
// disconnect. An expired deadline would fail that read, and so cancel this request and
// all later ones on the connection.
func limitBody(w http.ResponseWriter, r *http.Request, d time.Duration) {
	if r.ContentLength != 0 {
		// Ignore the error, which only httptest's recorder returns.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(d))
	}
}

// errMethod is an ErrBadRequest that is reported with HTTP status 405.
type errMethod struct{ allow string }

func (e errMethod) Error() string { return "method not allowed; allowed here: " + e.allow }
func (e errMethod) Unwrap() error { return client.ErrBadRequest }

// fail writes the error response for err.
func (s *Server) fail(w http.ResponseWriter, err error) {
	f := errorClasses[classify(err)]
	status := f.status
	if method, ok := errors.AsType[errMethod](err); ok {
		w.Header().Set("Allow", method.allow)
		status = http.StatusMethodNotAllowed
	}
	if errors.As(err, new(errUnauthenticated)) {
		w.Header().Set("WWW-Authenticate", "Bearer")
		status = http.StatusUnauthorized
	}
	body := errorBody(f.code, err.Error())
	if c := writeConcernOf(err); c != nil {
		body.Error.Acked, body.Error.Want = &c.Acked, c.Want
	}
	s.writeErrorBody(w, status, body)
}

func (s *Server) writeError(w http.ResponseWriter, status int, code, message string) {
	s.writeErrorBody(w, status, errorBody(code, message))
}

func (s *Server) writeErrorBody(w http.ResponseWriter, status int, body errorJSON) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
}

type errorJSON struct {
	Error struct {
		Code    string `json:"code"`
		Message string `json:"message"`
		Acked   *int   `json:"acked,omitempty"` // only for the code write_concern
		Want    int    `json:"want,omitempty"`  // only for write_concern; omitted if unknown
	} `json:"error"`
}

func errorBody(code, message string) errorJSON {
	var e errorJSON
	e.Error.Code, e.Error.Message = code, message
	return e
}

// writeJSON writes v as a JSON response with status 200.
func writeJSON(w http.ResponseWriter, v any) error {
	var body bytes.Buffer
	if err := jsonLine(&body, v); err != nil {
		return err
	}
	return writeBody(w, "application/json", body.Bytes())
}

// writeBody writes a response with status 200. net/http omits the body for HEAD
// requests. An error means that the connection failed, so no error response can follow.
func writeBody(w http.ResponseWriter, contentType string, body []byte) error {
	h := w.Header()
	h.Set("Content-Type", contentType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	_, err := w.Write(body)
	return streamed(err)
}

func (s *Server) serveLive(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	fmt.Fprintln(w, "ok")
}

func (s *Server) serveReady(w http.ResponseWriter, r *http.Request) {
	q := parseQuery(r)
	verbose := q.bool("verbose")
	q.duration("timeout")
	if err := q.finish(); err != nil {
		s.fail(w, err)
		return
	}
	reasons := s.opts.NotReady()
	if s.isDraining() {
		reasons = append([]string{client.ErrDraining.Error()}, reasons...)
	}
	if s.guard != nil && !s.guard.principal.permissions().isAdmin() {
		verbose = false // the reasons may name keyspaces that the client may not see
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if len(reasons) > 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		if !verbose {
			fmt.Fprintln(w, "not ready")
			return
		}
		for _, reason := range reasons {
			fmt.Fprintln(w, "not ready:", reason)
		}
	} else {
		fmt.Fprintln(w, "ok")
	}
	if verbose {
		for _, warning := range s.opts.Warnings() {
			fmt.Fprintln(w, "warning:", warning)
		}
	}
}
