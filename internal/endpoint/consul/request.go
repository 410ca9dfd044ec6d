package consul

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fairshare"
	"github.com/meshkv/meshkv/internal/base/jsonlimit"
	"github.com/meshkv/meshkv/internal/base/unread"
	"github.com/meshkv/meshkv/node/api"
)

const (
	// maxBody limits a request body. It has room for the largest value in base64.
	maxBody = 1 << 20
	// maxObjects limits the objects in a JSON body, which is decoded before the client's
	// permissions can be checked. No valid request comes close.
	maxObjects = 4096
	// maxBodiesInFlight limits the total size of the request bodies in flight.
	maxBodiesInFlight = 256 << 20

	// defaultWait and maxWait are the default and the limit of a blocking query's wait.
	defaultWait, maxWait = 5 * time.Minute, 10 * time.Minute
)

var errTooManyObjects = statusErrorf(http.StatusRequestEntityTooLarge, "the request has too many operations or checks: it has more than %d JSON objects", maxObjects)

// A request is one HTTP request and the state of its response.
type request struct {
	server *Server
	http   *http.Request
	ctx    context.Context
	writer http.ResponseWriter
	header http.Header // of the response
	arg    string      // the path after the route's prefix

	params url.Values
	api    *api.Server // the node's API with the client's permissions

	// A blocking query waits until its result's index differs from index, or its hash from
	// ?hash, but no longer than wait. Both are zero for other requests.
	index             uint64
	wait              time.Duration
	stale, consistent bool

	reserved int64       // bytes counted in Server.bodyBytes
	scan     unread.Scan // counts the keys that were read for the response, until it is encoded
}

// serve checks the request and calls its handler. The route may be nil.
func (r *request) serve(route *route) (any, error) {
	if r.http.ContentLength != 0 { // without a body, an expired deadline would cancel a blocking query
		// Ignore the error: if the connection has failed, so will reading the body.
		_ = http.NewResponseController(r.writer).SetReadDeadline(time.Now().Add(readTimeout))
	}
	if err := r.authenticate(); err != nil {
		return nil, err
	}
	if strings.Contains(r.http.URL.Path, "//") {
		return r.redirectToSingleSlashes()
	}
	if route == nil {
		return nil, unsupportedRoute(r.http.URL.Path)
	}
	handle, err := route.handlerFor(r)
	if err = cmp.Or(err, r.rejectUnsupportedParams()); err != nil {
		return nil, err
	}
	if err := r.parseQueryOptions(); err != nil {
		return nil, err
	}
	if r.wait == 0 {
		return handle(r)
	}
	return r.serveBlocking(handle)
}

// authenticate parses the parameters and identifies the client.
func (r *request) authenticate() (err error) {
	all := r.server.node.API()
	if err := all.CheckCrossSite(r.server.withLocalHost(r.http)); err != nil {
		return err
	}
	// URL.Query would silently drop a malformed parameter, which may be a filter.
	if r.params, err = url.ParseQuery(r.http.URL.RawQuery); err != nil {
		return badRequestf("the query string is malformed: percent-encode %% and ; in its values")
	}
	token := cmp.Or(r.params.Get("token"), r.http.Header.Get("X-Consul-Token"))
	if scheme, bearer, _ := strings.Cut(r.http.Header.Get("Authorization"), " "); token == "" && strings.EqualFold(scheme, "Bearer") {
		token = bearer
	}
	conn := r.ctx.Value(connKey{}).(net.Conn)
	plain, _ := r.ctx.Value(plainKey{}).(bool)
	r.api = all.For(api.Visit{Local: conn.LocalAddr(), Remote: conn.RemoteAddr(), TLS: r.http.TLS, Token: strings.TrimSpace(token), NeverLocal: plain})
	err = r.api.RequireAnyPermission()
	if errors.Is(err, client.ErrJoining) {
		return &statusError{http.StatusServiceUnavailable, err.Error()}
	}
	return err
}

// redirectToSingleSlashes redirects a path with repeated slashes, as Consul does. Writes
// get status 308, because clients follow a 301 with GET and would drop the write.
func (r *request) redirectToSingleSlashes() (reply, error) {
	// The prefix "users/ID/" with an empty ID must not become "users/".
	if r.http.Method == http.MethodDelete && r.params.Has("recurse") {
		return reply{}, badRequestf("nothing was deleted, because the prefix has repeated slashes: check it for an empty part")
	}
	to := url.URL{Path: r.http.URL.Path, RawQuery: r.http.URL.RawQuery}
	for strings.Contains(to.Path, "//") {
		to.Path = strings.ReplaceAll(to.Path, "//", "/")
	}
	r.header.Set("Location", to.String())
	if r.http.Method == http.MethodGet {
		return reply{status: http.StatusMovedPermanently}, nil
	}
	return reply{status: http.StatusPermanentRedirect}, nil
}

// rejectUnsupportedParams rejects the parameters that select other data than the server
// would return. Like Consul, the server ignores parameters that it does not know.
func (r *request) rejectUnsupportedParams() error {
	if dc := r.params.Get("dc"); dc != "" && !strings.EqualFold(dc, r.server.opts.Datacenter) {
		return statusErrorf(http.StatusInternalServerError, "No path to datacenter: this cluster is the single datacenter %q; see --datacenter", r.server.opts.Datacenter)
	}
	const oneCluster = "meshkv serves only its own cluster; remove the parameter"
	for _, p := range [...]struct{ name, harmless, advice string }{
		{"ns", "default", "meshkv has no namespaces; remove the parameter"},
		{"partition", "default", "meshkv has no admin partitions; remove the parameter"},
		{"segment", "_all", "meshkv has no network segments; remove the parameter"},
		{"peer", "", oneCluster},
		{"sameness-group", "", oneCluster},
	} {
		for _, value := range r.params[p.name] {
			if value != "" && value != p.harmless {
				return badRequestf("meshkv does not support ?%s: %s", p.name, p.advice)
			}
		}
	}
	return nil
}

// parseQueryOptions parses the parameters that all queries accept.
func (r *request) parseQueryOptions() (err error) {
	r.stale, r.consistent = r.params.Has("stale"), r.params.Has("consistent")
	if r.stale && r.consistent {
		return badRequestf("?stale and ?consistent conflict: remove one")
	}
	if r.http.Method != http.MethodGet { // some clients add wait to their writes
		return nil
	}
	var wait time.Duration
	if text := r.params.Get("wait"); text != "" {
		if wait, err = time.ParseDuration(text); err != nil {
			return badRequestf("invalid ?wait=%.40q: use a duration with a unit, such as 30s", text)
		}
	}
	if r.params.Get("index") != "" {
		r.index, err = r.indexParam()
	}
	if r.index != 0 || r.params.Get("hash") != "" {
		if wait <= 0 {
			wait = defaultWait
		}
		r.wait = min(wait, maxWait)
		r.wait += rand.N(r.wait/16 + 1) // spread out the clients that started together
	}
	return err
}

// serveBlocking serves a blocking query, which ends early if the server stops.
func (r *request) serveBlocking(handle handler) (any, error) {
	s := r.server
	s.metrics.blocking.Inc()
	defer s.metrics.blocking.Dec()
	ctx, cancel := context.WithCancel(r.ctx)
	defer cancel()
	defer context.AfterFunc(s.lifetime, cancel)()
	r.ctx = ctx
	result, err := handle(r)
	if err != nil && s.lifetime.Err() != nil {
		err = client.ErrDraining
	}
	return result, err
}

// uintParam returns a numeric parameter, or 0 if it is absent.
func (r *request) uintParam(name string) (uint64, error) {
	if !r.params.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseUint(r.params.Get(name), 10, 64)
	if err != nil {
		return 0, badRequestf("invalid ?%s=%.40q: use an unsigned 64-bit integer", name, r.params.Get(name))
	}
	return n, nil
}

// maxLuaInteger is the largest integer that Lua prints without an exponent.
const maxLuaInteger = 1e14 - 1

// indexParam returns ?index. It also accepts what a Lua client makes of one of the longer indexes
// of version 0.3, such as 1.7983e+15. The client then gets a new index instead of an error.
func (r *request) indexParam() (uint64, error) {
	index, err := r.uintParam("index")
	if err != nil {
		text := strings.ReplaceAll(r.params.Get("index"), " ", "+") // the client may not have encoded the plus sign
		if f, _ := strconv.ParseFloat(text, 64); f > maxLuaInteger && f < 1<<53 {
			return 1, nil // the number is rounded, so it must not count as a current index
		}
	}
	return index, err
}

// boolParam returns a switch, which is on if it is present without a value.
func (r *request) boolParam(name string) (bool, error) {
	text := r.params.Get(name)
	if text == "" {
		return r.params.Has(name), nil
	}
	on, err := strconv.ParseBool(text)
	if err != nil {
		return false, badRequestf("invalid ?%s=%.40q: use true or false", name, text)
	}
	return on, nil
}

// body reads the request body, which may have up to limit bytes.
func (r *request) body(limit int64) ([]byte, error) {
	size := r.http.ContentLength
	if size > limit {
		return nil, tooLarge("the request body", limit)
	}
	if size < 0 {
		size = limit
	}
	if !r.bodyShare().Acquire(size) {
		return nil, statusErrorf(http.StatusTooManyRequests, "the agent has reached its limit of request bytes in flight; send fewer large requests at a time")
	}
	r.reserved += size
	body, err := io.ReadAll(http.MaxBytesReader(r.writer, r.http.Body, limit))
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, tooLarge("the request body", limit)
	case err != nil:
		return nil, badRequestf("read the request body: %v", err)
	}
	return body, nil
}

// bodyShare returns the client's share of maxBodiesInFlight.
func (r *request) bodyShare() fairshare.Share {
	return r.server.bodyBytes.Share(r.http.RemoteAddr, maxBodiesInFlight)
}

// decodeBody parses the request's JSON body into v. An empty body leaves v unchanged.
func (r *request) decodeBody(v any) error {
	body, err := r.body(maxBody)
	if err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, jsonlimit.Objects(bytes.NewReader(body), maxObjects, errTooManyObjects)); err != nil {
		return err
	}
	if err := decodeJSON(body, v); err != nil {
		return badRequestf("invalid request body: %v", err)
	}
	return nil
}

// services returns the service catalog with the client's permissions.
func (r *request) services() client.ServiceCatalog { return client.ServicesOf(r.api) }
