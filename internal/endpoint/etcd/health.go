package etcd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
)

// This file serves etcd's health checks. As in etcd, they need no credentials. They run
// with the node's own permissions, and reveal nothing but their result.

// checkRead reads the keyspace's revision, from the local replica if local is set.
func (s *Server) checkRead(ctx context.Context, local bool) error {
	if !local && !s.hasLeader() {
		return client.ErrNoQuorum
	}
	_, err := (&store{s, s.opts.API}).call(ctx, &client.StrongCall{Kind: client.CallStatus, Local: local})
	return err
}

// checkAlive is like a local checkRead, but ignores the failures of a node that cannot
// reach the servers, because restarting the node would not fix them.
func (s *Server) checkAlive(ctx context.Context) error {
	if !s.hasLeader() { // the read may have to wait for one
		return nil
	}
	_, err := s.keyspace.CallExisting(ctx, s.opts.API, &client.StrongCall{Kind: client.CallStatus, Local: true})
	for _, elsewhere := range [...]error{client.ErrNoKeyspace, client.ErrJoining, client.ErrUnavailable, client.ErrNoQuorum} {
		if errors.Is(err, elsewhere) {
			return nil
		}
	}
	return err
}

// health serves GET /health.
func (s *Server) health(w http.ResponseWriter, r *http.Request) {
	local, reason := r.URL.Query().Get("serializable") == "true", ""
	switch err := s.checkRead(r.Context(), local); {
	case errors.Is(err, client.ErrNoQuorum):
		reason = "RAFT NO LEADER"
	case err != nil:
		reason = "RANGE ERROR:" + probeError(err)
	case !local && !slices.Contains(r.URL.Query()["exclude"], "NOSPACE"):
		if info, err := s.groupInfo(r.Context()); err == nil && isFull(&info) {
			reason = "ALARM NOSPACE"
		}
	}
	if reason != "" {
		writeJSON(w, http.StatusServiceUnavailable, map[string]string{"health": "false", "reason": reason})
		return
	}
	writeJSON(w, http.StatusOK, map[string]string{"health": "true", "reason": ""})
}

// probeError describes err to an unauthenticated client, without the names of nodes.
func probeError(err error) string {
	if errors.Is(err, client.ErrUnavailable) {
		return "no replica is reachable"
	}
	return rpctypes.ErrorDesc(grpcError(err))
}

// A probe is one check of /livez or /readyz.
type probe struct {
	name  string
	check func(context.Context) error
}

// probes returns the checks for a path, or nil if the path is not that of a probe.
func (s *Server) probes(path string) []probe {
	var all []probe
	group, name, one := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	switch group {
	case "livez":
		all = []probe{{"serializable_read", s.checkAlive}}
	case "readyz":
		all = []probe{
			{"serializable_read", func(ctx context.Context) error { return s.checkRead(ctx, true) }},
			{"linearizable_read", func(ctx context.Context) error { return s.checkRead(ctx, false) }},
		}
	}
	if one {
		all = slices.DeleteFunc(all, func(p probe) bool { return p.name != name })
	}
	return all
}

// serveProbes runs the given checks, except for those that the request excludes.
func serveProbes(w http.ResponseWriter, r *http.Request, probes []probe) {
	var report strings.Builder
	query, failed := r.URL.Query(), false
	for _, p := range probes {
		if slices.Contains(query["exclude"], p.name) {
			continue
		}
		if err := p.check(r.Context()); err != nil {
			fmt.Fprintf(&report, "[-]%s failed: %s\n", p.name, probeError(err))
			failed = true
		} else {
			fmt.Fprintf(&report, "[+]%s ok\n", p.name)
		}
	}
	if failed {
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if !query.Has("verbose") {
		report.Reset()
	}
	fmt.Fprintf(w, "%sok\n", &report)
}

// A healthService implements gRPC's health checking protocol. As in etcd, the server as a
// whole is SERVING for as long as it runs, with or without a quorum.
type healthService struct {
	healthpb.UnimplementedHealthServer
	s *Server
}

// Check implements grpc_health_v1.HealthServer.
func (h *healthService) Check(_ context.Context, r *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	if r.Service != "" {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
}

// Watch implements grpc_health_v1.HealthServer.
func (h *healthService) Watch(r *healthpb.HealthCheckRequest, stream healthpb.Health_WatchServer) error {
	out, err := h.Check(stream.Context(), r)
	if err != nil {
		out = &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVICE_UNKNOWN}
	}
	if err := stream.Send(out); err != nil {
		return err
	}
	select {
	case <-stream.Context().Done():
		return grpcError(stream.Context().Err())
	case <-h.s.lifetime.Done():
		return errStopped
	}
}

// requiresLeader reports whether the client wants the request in ctx to fail if the
// keyspace has no leader, instead of waiting for one.
func requiresLeader(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, rpctypes.MetadataRequireLeaderKey)
	return len(v) > 0 && v[0] == rpctypes.MetadataHasLeader
}

// checkLeader fails if the request in ctx requires a leader, and this node knows none.
func (s *Server) checkLeader(ctx context.Context) error {
	if requiresLeader(ctx) && !s.hasLeader() {
		return rpctypes.ErrGRPCNoLeader
	}
	return nil
}

func (s *Server) checkLeaderUnary(ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := s.checkLeader(ctx); err != nil {
		return nil, err
	}
	return next(ctx, r)
}

func (s *Server) checkLeaderStream(impl any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := s.checkLeader(stream.Context()); err != nil {
		return err
	}
	return next(impl, stream)
}
