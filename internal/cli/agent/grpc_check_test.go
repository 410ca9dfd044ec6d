package agent

import (
	"crypto/tls"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node speaks gRPC's health protocol itself. This test, in a package that links gRPC anyway,
// checks it against the real server.
func TestGRPCChecks(t *testing.T) {
	web := httptest.NewTLSServer(nil) // only for its certificate
	web.Close()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m, states := c.Start(node.Config{Name: "a1"}), health.NewServer()
		states.SetServingStatus("shop.Cart", healthpb.HealthCheckResponse_NOT_SERVING)
		serve := func(port uint16, withHealth bool, options ...grpc.ServerOption) string {
			ln, err := m.Host.ListenTCP(m.Host.Addr(port))
			if err != nil {
				t.Fatal(err)
			}
			s := grpc.NewServer(options...)
			if withHealth {
				healthpb.RegisterHealthServer(s, states)
			}
			go s.Serve(ln)
			t.Cleanup(s.Stop)
			return m.Host.Addr(port)
		}
		plain, secure := serve(1, true), serve(2, true, grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: web.TLS.Certificates})))
		cases := []struct {
			check client.HealthCheck
			want  string
		}{
			{client.HealthCheck{GRPC: plain}, "passing: SERVING"},
			{client.HealthCheck{GRPC: plain + "/shop.Cart"}, "critical: NOT_SERVING"},
			{client.HealthCheck{GRPC: plain + "/other"}, "critical: error code 5: unknown service"},
			{client.HealthCheck{GRPC: serve(3, false)}, "critical: error code 12: unknown service grpc.health.v1.Health"},
			{client.HealthCheck{GRPC: secure, GRPCUseTLS: true, TLSSkipVerify: true}, "passing: SERVING"},
			{client.HealthCheck{GRPC: secure, GRPCUseTLS: true}, "critical: tls: failed to verify"},
			{client.HealthCheck{GRPC: secure}, "critical: "},
			{client.HealthCheck{GRPC: m.Host.Addr(4)}, "critical: "},
		}
		s := client.Service{Name: "shop"}
		for _, c := range cases {
			s.Checks = append(s.Checks, c.check)
		}
		if err := m.Node.Services().Register(t.Context(), s, nil); err != nil {
			t.Fatal(err)
		}
		nodetest.Settle(time.Second)
		local, err := m.Node.Services().Local(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range local.Instances[0].Checks {
			got := string(r.Status) + strings.TrimPrefix(r.Output, "gRPC "+cases[i].check.GRPC)
			if !strings.HasPrefix(got, cases[i].want) || r.Type != client.CheckTypeGRPC {
				t.Errorf("%+v: got %+v, want %s", cases[i].check, r, cases[i].want)
			}
		}
	})
}
