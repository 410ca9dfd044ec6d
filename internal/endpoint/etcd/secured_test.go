package etcd_test

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/trust"
)

// One TLS port serves gRPC and ordinary HTTP/2, with TLS 1.2 and 1.3. The local replica
// checks permissions like a server, and health checks need none.
func TestSecuredAgent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		servers, agents := form(t, cluster, nodetest.Shape{Servers: 1, Agents: 1, Secured: true})
		secret := servers[0].machine.AdminToken()
		token, err := trust.ParseAccessToken(secret)
		if err != nil {
			t.Fatal(err)
		}
		laptop, addr := cluster.Net.Host("laptop"), agents[0].machine.Host.Addr(2379)
		var web *http.Client
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			config, err := token.Dial(time.Now, "h2")
			if err != nil {
				t.Fatal(err)
			}
			config.MinVersion, config.MaxVersion, config.GetClientCertificate = version, version, nil

			transport := &http.Transport{TLSClientConfig: config.Clone(), ForceAttemptHTTP2: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return laptop.DialTCP(ctx, addr)
			}}
			defer transport.CloseIdleConnections()
			web = &http.Client{Transport: transport}
			// The first request has a body that exceeds the initial flow-control window.
			put, _ := http.NewRequest("POST", "https://"+addr+"/v3/kv/put", strings.NewReader(`{"key": "YQ==", "value": "`+strings.Repeat("AAAA", 100_000)+`"}`))
			put.Header.Set("Authorization", secret)
			answer, err := web.Do(put)
			if err != nil {
				t.Fatal(err)
			}
			if answer.Body.Close(); answer.StatusCode != 200 || answer.ProtoMajor != 2 {
				t.Errorf("%s: got %s %s", tls.VersionName(version), answer.Proto, answer.Status)
			}
			if code, body := get(t, web, "https://"+addr+"/health"); code != 200 {
				t.Errorf("/health: %d %s", code, body)
			}

			for _, idle := range []time.Duration{0, 5 * time.Second} {
				conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(credentials.NewTLS(config)), grpc.WithContextDialer(laptop.DialTCP))
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				conn.Connect()
				time.Sleep(idle)
				read := &pb.RangeRequest{Key: []byte("a"), Serializable: true}
				if _, err := pb.NewKVClient(conn).Range(t.Context(), read); status.Code(err) != codes.PermissionDenied {
					t.Errorf("a read without a token: %v", err)
				}
				if out, err := pb.NewKVClient(conn).Range(metadata.AppendToOutgoingContext(t.Context(), "token", secret), read); out.GetCount() != 1 {
					t.Errorf("a read with a token: %v", err)
				}
			}
		}
		cluster.Net.Isolate("s1")
		nodetest.Settle(10 * time.Second)
		if code, body := get(t, web, "https://"+addr+"/health"); code != 503 || !strings.Contains(body, "RAFT NO LEADER") {
			t.Errorf("/health without a quorum: %d %s", code, body)
		}
	})
}
