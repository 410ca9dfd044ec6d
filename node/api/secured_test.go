package api_test

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// A backend adapts a node for the API. It forwards nothing, so Arrival is never needed.
type backend struct{ *node.Node }

func (backend) Arrival(context.Context, string, client.Token) (client.Keyspace, error) {
	return nil, client.ErrNotCaughtUp
}

// A secured is a secured API server with the eventual keyspaces k and b and the strong
// keyspace s.
type secured struct {
	*testing.T
	node  *node.Node
	vault *vault.Vault
	addr  string
	host  *testnet.Host // runs the server and all clients
	web   *http.Client
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newSecured(t *testing.T, cluster *nodetest.Cluster) *secured {
	t.Helper()
	m := cluster.Start(node.Config{Name: "s1", Server: true, BootstrapServers: []string{"s1"}, Durability: node.DurabilityMemory})
	n := m.Node
	s := &secured{T: t, node: n, host: m.Host, web: m.HTTPClient(), vault: must(vault.Begin("", "s1", m.Host.IP(), time.Now))}
	ln := s.listen()
	s.addr = ln.Addr().String()
	serve(t, ln, n, api.Options{Security: s.vault})
	for _, name := range []string{"k", "b"} {
		must(must(n.Keyspace(t.Context(), name)).Put(t.Context(), "key", []byte("value"), nil))
	}
	if err := n.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "s", Mode: "strong", Voters: 1}); err != nil {
		t.Fatal(err)
	}
	return s
}

// listen opens a free port on the server's host.
func (s *secured) listen() net.Listener { return must(s.host.ListenTCP(":0")) }

// dialTLS opens a TLS connection from the server's host.
func (s *secured) dialTLS(ctx context.Context, addr string, config *tls.Config) (net.Conn, error) {
	plain, err := s.host.DialTCP(ctx, addr)
	if err != nil {
		return nil, err
	}
	c := tls.Client(plain, config)
	if err := c.HandshakeContext(ctx); err != nil {
		plain.Close()
		return nil, err
	}
	return c, nil
}

// serve runs an API server for n on ln until the test ends.
func serve(t *testing.T, ln net.Listener, n *node.Node, o api.Options) *api.Server {
	t.Helper()
	server := api.NewServer(backend{n}, o)
	api.ShareServices(n.API(), server)
	served := make(chan error, 1)
	go func() { served <- server.Serve(ln) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := server.Shutdown(ctx); err != nil {
			t.Errorf("Shutdown: %v", err)
		}
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
	})
	return server
}

// client creates or replaces a client with grants such as "read k/prefix", and returns
// its access token.
func (s *secured) client(name string, grants ...string) trust.AccessToken {
	s.Helper()
	token := trust.NewAccessToken(s.vault.Authority().Hash)
	say := trust.Statement{About: trust.AboutClient, Name: name}
	if name != "local" {
		cert := must(token.Certificate())
		say.Credentials = []trust.Credential{{Secret: token.Secret(), Key: trust.KeyOf(cert.Leaf)}}
	}
	for _, text := range grants {
		right, where, _ := strings.Cut(text, " ")
		say.Grants = append(say.Grants, must(trust.ParseGrant(map[string]trust.Right{"read": trust.Read, "write": trust.Write, "admin": trust.Admin}[right], where)))
	}
	must(s.vault.Change(func(store *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return store.Change(a, say, time.Now())
	}))
	return token
}

// remove revokes a client.
func (s *secured) remove(name string) {
	must(s.vault.Change(func(store *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return store.Revoke(a, trust.AboutClient, name, time.Now())
	}))
}

// http sends a request, with an access token unless token is nil.
func (s *secured) http(method, target, body string, token *trust.AccessToken) (status int, answer string) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), 10*time.Second)
	defer cancel()
	r := must(http.NewRequestWithContext(ctx, method, "http://"+s.addr+target, strings.NewReader(body)))
	if token != nil {
		r.Header.Set("Authorization", "Bearer "+token.Text())
	}
	resp, err := s.web.Do(r)
	if err != nil {
		s.Fatalf("%s %s: %v", method, target, err)
	}
	defer resp.Body.Close()
	if strings.Contains(target, "/watch") && resp.StatusCode == http.StatusOK {
		return resp.StatusCode, "" // a stream, whose body does not end
	}
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		s.Fatalf("%s %s: %v", method, target, err)
	}
	return resp.StatusCode, string(b)
}

// dial connects with the native protocol over TLS, authenticated by token.
func (s *secured) dial(token trust.AccessToken) (*client.Client, error) {
	config := must(token.Dial(time.Now, "http/1.1"))
	c, err := client.Dial(s.Context(), s.addr, &client.DialOptions{FailFast: true, Dialer: func(ctx context.Context) (net.Conn, error) {
		return s.dialTLS(ctx, s.addr, config)
	}})
	if err == nil {
		s.Cleanup(func() { c.Close() })
	}
	return c, err
}

// An empty bearer token is rejected, even if the request would be allowed without a
// token.
func TestEmptyTokenIsRefused(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		s := newSecured(t, cluster)
		s.client("local", "read k")
		for header, want := range map[string]int{"": http.StatusOK, "Bearer": http.StatusUnauthorized, "Bearer ": http.StatusUnauthorized} {
			r := must(http.NewRequestWithContext(t.Context(), "GET", "http://"+s.addr+"/v1/kv/k/key", nil))
			if header != "" {
				r.Header.Set("Authorization", header)
			}
			resp := must(s.web.Do(r))
			resp.Body.Close()
			if resp.StatusCode != want {
				t.Errorf("%q: got %d, want %d", header, resp.StatusCode, want)
			}
		}
	})
}
