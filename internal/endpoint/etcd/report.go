package etcd

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/node/api"
)

// This file passes requests to the node's tracing, if that is enabled. A stream is reported once, when it ends.

// serverErrors are the gRPC codes that indicate a problem with the node.
var serverErrors = []codes.Code{codes.Unknown, codes.DeadlineExceeded, codes.ResourceExhausted, codes.Internal, codes.Unavailable, codes.DataLoss}

func (s *Server) reportCall(ctx context.Context, r any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if s.opts.API.Reporter() == nil {
		return next(ctx, r)
	}
	start := time.Now()
	out, err := next(ctx, r)
	s.reportGRPC(ctx, info.FullMethod, start, err)
	return out, err
}

func (s *Server) reportStream(impl any, stream grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if s.opts.API.Reporter() == nil {
		return next(impl, stream)
	}
	start := time.Now()
	err := next(impl, stream)
	s.reportGRPC(stream.Context(), info.FullMethod, start, err)
	return err
}

func (s *Server) reportGRPC(ctx context.Context, method string, start time.Time, err error) {
	r := s.request(methodLabel(method), start)
	if parent := metadata.ValueFromIncomingContext(ctx, "traceparent"); len(parent) > 0 {
		r.Parent = parent[0]
	}
	if err != nil {
		code := status.Code(err)
		r.Code, r.Failed = code.String(), slices.Contains(serverErrors, code) && ctx.Err() != context.Canceled
	}
	s.opts.API.Reporter()(r)
}

// reportHTTP serves a request to the JSON API with h, and reports it.
func (s *Server) reportHTTP(w http.ResponseWriter, req *http.Request, h http.HandlerFunc) {
	if s.opts.API.Reporter() == nil {
		h(w, req)
		return
	}
	start, recorder := time.Now(), &statusRecorder{ResponseWriter: w, status: http.StatusOK}
	h(recorder, req)
	r := s.request(req.URL.Path, start)
	r.Parent = req.Header.Get("Traceparent")
	if code := recorder.status; code != http.StatusOK {
		r.Code, r.Failed = strconv.Itoa(code), code >= http.StatusInternalServerError || code == http.StatusTooManyRequests
	}
	s.opts.API.Reporter()(r)
}

// request returns the tracing record of a request that began at start and ends now. The
// record reports success unless the caller changes its Code.
func (s *Server) request(operation string, start time.Time) api.Request {
	return api.Request{Transport: "etcd", Operation: operation, Keyspace: s.opts.Keyspace, Start: start, Took: time.Since(start), Code: "ok"}
}

// A statusRecorder remembers the status of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

func (r *statusRecorder) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController flush streams.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
