package api

import (
	"net/http"
	"time"
)

// A Request describes a request that a node has served or rejected.
type Request struct {
	Transport string // http, native, redis, etcd or consul
	Operation string // as in the metrics; the URL path for etcd's JSON API
	Keyspace  string // empty if the request has none
	Parent    string // the traceparent header of the request
	Start     time.Time
	Took      time.Duration
	Code      string // "ok", or the error code in the terms of the transport
	// Failed reports that the node could not serve the request. It is false for outcomes that the caller is responsible for, such as
	// a missing key, a failed condition or a missing permission.
	Failed bool
}

// Reporter returns Options.Served, so that other protocols can report their requests. It is nil if that option is not set.
func (s *Server) Reporter() func(Request) { return s.opts.Served }

// served records a completed request in the metrics, and reports it to Options.Served.
func (s *Server) served(t transport, op operation, keyspace string, r *http.Request, err error, took time.Duration) {
	s.metrics.done(t, op, err, took)
	if s.opts.Served == nil {
		return
	}
	parent := ""
	if r != nil {
		parent = r.Header.Get("Traceparent")
	}
	outcome := errorClasses[classify(err)]
	s.opts.Served(Request{
		Transport: transportNames[t], Operation: operationNames[op], Keyspace: keyspace, Parent: parent,
		Start: time.Now().Add(-took), Took: took, Code: outcome.code,
		Failed: outcome.status >= http.StatusInternalServerError || outcome.status == http.StatusTooManyRequests,
	})
}
