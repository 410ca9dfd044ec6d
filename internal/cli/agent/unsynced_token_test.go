package agent

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// tokenProbes present an access token at each endpoint, and return the answer in the protocol's terms.
var tokenProbes = []struct {
	name                      string
	joining, accepted, denied string // prefixes of the answers
	ask                       func(ctx context.Context, m *nodetest.Machine, token string) string
}{
	{"native", "joining", "<nil>", "denied", func(ctx context.Context, m *nodetest.Machine, token string) string {
		c, err := client.Dial(ctx, m.Node.APIAddr(), &client.DialOptions{AccessToken: token, DialTo: m.Host.DialTCP})
		if err == nil {
			defer c.Close()
			_, err = c.Members(ctx)
		}
		switch {
		case errors.Is(err, client.ErrJoining):
			return "joining"
		case errors.Is(err, client.ErrDenied):
			return "denied"
		}
		return fmt.Sprint(err)
	}},
	{"HTTP", "503", "200", "401", func(ctx context.Context, m *nodetest.Machine, token string) string {
		return statusWithToken(ctx, m, m.Node.APIAddr()+"/v1/members", token)
	}},
	{"Consul", "503", "200", "403", func(ctx context.Context, m *nodetest.Machine, token string) string {
		return statusWithToken(ctx, m, m.Host.Addr(8500)+"/v1/agent/members", token)
	}},
	{"Redis", "-LOADING", "+OK", "-WRONGPASS", func(ctx context.Context, m *nodetest.Machine, token string) string {
		conn, err := m.Host.DialTCP(ctx, m.Host.Addr(6379))
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		fmt.Fprintf(conn, "AUTH %s\r\n", token)
		line, _ := bufio.NewReader(conn).ReadString('\n')
		return line
	}},
	{"etcd", "Unavailable", "OK", "InvalidArgument", func(ctx context.Context, m *nodetest.Machine, token string) string {
		conn, err := grpc.NewClient("passthrough:///"+m.Host.Addr(2379), grpc.WithContextDialer(m.Host.DialTCP), grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		_, err = pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "admin", Password: token})
		return status.Code(err).String()
	}},
}

func statusWithToken(ctx context.Context, m *nodetest.Machine, url, token string) string {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+url, nil)
	if err != nil {
		return err.Error()
	}
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := m.HTTPClient().Do(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	return resp.Status
}

// A server that starts from the CA file has no client records until it reaches its cluster.
func TestTokenAtServerThatNeverSynced(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s := &scene{t: t}
		ca, err := trust.NewAuthority(7, time.Now())
		s.check(err)
		pem, err := ca.Encode()
		s.check(err)
		file := filepath.Join(t.TempDir(), "authority.pem")
		s.check(os.WriteFile(file, pem, 0o600))
		first := c.Start(node.Config{Name: "s1", Authority: file, BootstrapServers: []string{"s1"}})
		removed := first.AdminToken()
		_, err = first.Node.API().Call(t.Context(), &client.Call{Op: client.OpRemoveClient, Key: "admin"})
		s.check(err)
		valid := first.AdminToken()

		c.Net.Isolate("s1")
		s.subject = c.Start(node.Config{Name: "s2", Authority: file, Join: []string{first.Node.MeshAddr()}})
		s.serveEndpoints()
		defer s.stopEndpoints()
		want := func(name, got, prefix string) {
			t.Helper()
			if !strings.HasPrefix(got, prefix) {
				t.Errorf("%s: got %q, want %q", name, got, prefix)
			}
		}
		for _, wait := range []time.Duration{0, time.Minute} {
			nodetest.Settle(wait)
			for _, p := range tokenProbes {
				want(p.name+" before the sync", p.ask(t.Context(), s.subject, valid), p.joining)
			}
		}
		c.Net.Heal()
		nodetest.AwaitReady(t, first, s.subject)
		for _, p := range tokenProbes {
			want(p.name+" with a valid token", p.ask(t.Context(), s.subject, valid), p.accepted)
			want(p.name+" with a removed token", p.ask(t.Context(), s.subject, removed), p.denied)
		}
		c.Net.Isolate("s1")
		nodetest.Settle(time.Minute)
		for _, p := range tokenProbes {
			want(p.name+" cut off, with a removed token", p.ask(t.Context(), s.subject, removed), p.denied)
		}
	})
}
