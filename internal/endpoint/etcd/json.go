package etcd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// A gateway serves gRPC methods as JSON over HTTP, at the paths in etcd's protobuf
// annotations. Field names are in snake_case, 64-bit integers are strings, and zero
// values are omitted. Requests may also give integers and enums as numbers.
type gateway struct {
	s      *Server
	routes map[string]http.HandlerFunc // POST handlers by path
}

func newGateway(s *Server) *gateway { return &gateway{s, make(map[string]http.HandlerFunc)} }

// registerAnnotated serves a service of the package etcdserverpb over both gRPC and JSON.
func (g *gateway) registerAnnotated(name string, methods []method, streams ...grpc.StreamDesc) {
	d := describeService("etcdserverpb."+name, methods, streams...)
	g.register(d, func(method string) []string { return annotatedPaths(d.ServiceName, method) })
}

// register serves a service over gRPC, and each of its methods as JSON at the paths from pathsOf.
func (g *gateway) register(d *grpc.ServiceDesc, pathsOf func(method string) []string) {
	g.s.grpc.RegisterService(d, nil)
	for i := range d.Methods {
		for _, path := range pathsOf(d.Methods[i].MethodName) {
			g.routes[path] = func(w http.ResponseWriter, r *http.Request) { g.serveUnary(w, r, &d.Methods[i]) }
		}
	}
	for i := range d.Streams {
		info := &grpc.StreamServerInfo{FullMethod: "/" + d.ServiceName + "/" + d.Streams[i].StreamName}
		for _, path := range pathsOf(d.Streams[i].StreamName) {
			g.routes[path] = func(w http.ResponseWriter, r *http.Request) { serveStream(w, r, info, d.Streams[i].Handler) }
		}
	}
}

// annotatedPaths returns the HTTP paths in the protobuf annotations of a gRPC method.
func annotatedPaths(service, method string) (paths []string) {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + method))
	if err != nil {
		return nil
	}
	rule, _ := proto.GetExtension(d.Options(), annotations.E_Http).(*annotations.HttpRule)
	for _, r := range append(rule.GetAdditionalBindings(), rule) {
		if path := r.GetPost(); path != "" {
			paths = append(paths, path)
		}
	}
	return paths
}

// ServeHTTP implements http.Handler.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := g.s.opts.API.CheckCrossSite(r); err != nil {
		fail(w, status.Error(codes.PermissionDenied, err.Error()))
		return
	}
	h := g.routes[r.URL.Path]
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok { // the prefix of etcd 3.3, which etcd still accepts
		h = g.routes["/v3/"+rest]
	}
	probes := g.s.probes(r.URL.Path)
	switch {
	case r.URL.Path == "/version" && r.Method == http.MethodGet:
		writeJSON(w, http.StatusOK, map[string]string{"etcdserver": serverVersion, "etcdcluster": clusterVersion})
	case r.URL.Path == "/health" && r.Method == http.MethodGet:
		g.s.health(w, r)
	case len(probes) > 0 && r.Method == http.MethodGet:
		serveProbes(w, r, probes)
	case r.URL.Path == "/metrics" && r.Method == http.MethodGet: // 'etcdctl check datascale' reads the memory usage here
		g.s.store(r.Context()).api.Metrics().ServeHTTP(w, r)
	case h == nil:
		fail(w, status.Error(codes.NotFound, "Not Found"))
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		writeJSON(w, http.StatusMethodNotAllowed, jsonErrorOf(status.Error(codes.Unimplemented, "Method Not Allowed")))
	case g.s.checkLeader(r.Context()) != nil:
		fail(w, rpctypes.ErrGRPCNoLeader)
	default:
		r.Body = http.MaxBytesReader(w, r.Body, 2*maxRequest) // base64 makes values a third longer
		g.s.reportHTTP(w, r, h)
	}
}

var (
	unmarshalOptions = protojson.UnmarshalOptions{DiscardUnknown: true}
	marshalOptions   = protojson.MarshalOptions{UseProtoNames: true}
)

// messageOf returns the request or response v as a message of the current protobuf API. Version
// 3.6 of etcd's API module generates messages of the previous one.
func messageOf(v any) proto.Message {
	if m, ok := v.(proto.Message); ok {
		return m
	}
	return protoadapt.MessageV2Of(v.(protoadapt.MessageV1))
}

// serveUnary executes a unary gRPC method for an HTTP request.
func (g *gateway) serveUnary(w http.ResponseWriter, r *http.Request, d *grpc.MethodDesc) {
	out, err := d.Handler(nil, r.Context(), func(in any) error {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return unreadable(err)
		}
		return decode(body, in)
	}, explainUnary)
	if err != nil {
		fail(w, err)
		return
	}
	text, err := g.encode(out)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(text) // an error means that the client has disconnected
}

// encode returns the JSON for the result of a unary method.
func (g *gateway) encode(out any) ([]byte, error) {
	reply, ok := out.(*rangeReply)
	if !ok {
		return marshalOptions.Marshal(messageOf(out))
	}
	reply.keepTurn()
	defer reply.endScan()
	size := reply.size() * 3 / 2 // for base64 and the names of the fields
	defer g.s.opts.API.UnreadReplies().BeginEncoding(size)()
	return marshalOptions.MarshalAppend(make([]byte, 0, size), messageOf(reply.response))
}

func decode(body []byte, in any) error {
	if len(bytes.TrimSpace(body)) == 0 {
		return nil // a request without fields
	}
	if err := unmarshalOptions.Unmarshal(body, messageOf(in)); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return nil
}

func unreadable(err error) error {
	if tooLarge := (*http.MaxBytesError)(nil); errors.As(err, &tooLarge) {
		return rpctypes.ErrGRPCRequestTooLarge
	}
	return status.Error(codes.InvalidArgument, err.Error())
}

// A jsonStream is a gRPC stream over plain HTTP. Requests are the JSON objects in the body,
// and responses are JSON lines.
type jsonStream struct {
	ctx   context.Context
	in    *json.Decoder
	out   http.ResponseWriter
	flush *http.ResponseController
	begun bool
}

// serveStream executes a streaming gRPC method for an HTTP request.
func serveStream(w http.ResponseWriter, r *http.Request, info *grpc.StreamServerInfo, h grpc.StreamHandler) {
	s := &jsonStream{ctx: r.Context(), in: json.NewDecoder(r.Body), out: w, flush: http.NewResponseController(w)}
	_ = s.flush.EnableFullDuplex() // HTTP/1 and HTTP/2 both support it
	err := explainStream(nil, s, info, h)
	switch {
	case err == nil || r.Context().Err() != nil:
	case s.begun:
		_ = s.line(map[string]any{"error": jsonErrorOf(err)})
	default:
		fail(w, err)
	}
}

func (s *jsonStream) line(v any) error {
	if !s.begun {
		s.out.Header().Set("Content-Type", "application/json")
		s.begun = true
	}
	if err := json.NewEncoder(s.out).Encode(v); err != nil {
		return err
	}
	return s.flush.Flush()
}

// SendMsg implements grpc.ServerStream.
func (s *jsonStream) SendMsg(m any) error {
	text, err := marshalOptions.Marshal(messageOf(m))
	if err != nil {
		return err
	}
	return s.line(map[string]json.RawMessage{"result": text})
}

// RecvMsg implements grpc.ServerStream.
func (s *jsonStream) RecvMsg(m any) error {
	var body json.RawMessage
	switch err := s.in.Decode(&body); {
	case err == io.EOF:
		return err
	case err != nil:
		return unreadable(err)
	}
	return decode(body, m)
}

// Context implements grpc.ServerStream.
func (s *jsonStream) Context() context.Context { return s.ctx }

// SetHeader implements grpc.ServerStream.
func (*jsonStream) SetHeader(metadata.MD) error { return nil }

// SendHeader implements grpc.ServerStream.
func (*jsonStream) SendHeader(metadata.MD) error { return nil }

// SetTrailer implements grpc.ServerStream.
func (*jsonStream) SetTrailer(metadata.MD) {}

// A jsonError is an error response that clients of all etcd versions understand. It
// carries the text twice, because clients before 3.6 read Error instead of Message.
type jsonError struct {
	Error   string     `json:"error"`
	Message string     `json:"message"`
	Code    codes.Code `json:"code"`
}

func jsonErrorOf(err error) jsonError {
	st := status.Convert(err)
	return jsonError{st.Message(), st.Message(), st.Code()}
}

func fail(w http.ResponseWriter, err error) {
	writeJSON(w, httpStatus(status.Code(err)), jsonErrorOf(err))
}

func writeJSON(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v) // an error means that the client has disconnected
}

// httpStatus returns the HTTP status for a gRPC code.
func httpStatus(code codes.Code) int {
	switch code {
	case codes.OK:
		return http.StatusOK
	case codes.InvalidArgument, codes.FailedPrecondition, codes.OutOfRange:
		return http.StatusBadRequest
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.NotFound:
		return http.StatusNotFound
	case codes.AlreadyExists, codes.Aborted:
		return http.StatusConflict
	case codes.ResourceExhausted:
		return http.StatusTooManyRequests
	case codes.Unimplemented:
		return http.StatusNotImplemented
	case codes.Unavailable:
		return http.StatusServiceUnavailable
	case codes.DeadlineExceeded:
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}
