package agent

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// runAgent runs an agent until stop is called.
func runAgent(t *testing.T, o Options) (a *Agent, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	a, err := Start(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- a.Run(ctx) }()
	return a, func() { cancel(); <-done }
}

func TestConsulAddresses(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		s1 := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		token := s1.AdminToken()
		grant := &client.Call{Op: client.OpChangeAccess, Key: "local", Access: &client.AccessChange{Read: []string{"_services"}}}
		if _, err := s1.Node.API().Call(t.Context(), grant); err != nil {
			t.Fatal(err)
		}
		o, m := virtualOptions(c)
		s := &o.Settings
		s.Join = []string{s1.JoinAddr(false)}
		s.Consul.Addr, s.ConsulPlain = "127.0.0.1:8500, "+m.Host.Addr(8501), m.Host.Addr(8502)+",127.0.0.1:8503"
		a, stop := runAgent(t, o)
		defer stop()
		nodetest.Settle(10 * time.Second)

		if got := a.Addresses().Consul; !strings.HasSuffix(got, ":8500") {
			t.Errorf("got the address %q, want the first of --consul", got)
		}
		container := c.Net.HostAt("container", "172.17.0.2")
		for _, tt := range []struct {
			name        string
			from        *testnet.Host
			addr, token string
			want        int
		}{
			{"local", m.Host, "127.0.0.1:8500", "", http.StatusOK},
			{"remote without TLS", container, m.Host.Addr(8501), token, http.StatusBadRequest},
			{"second address", m.Host, m.Host.Addr(8501), "", http.StatusOK},
			{"plain", container, m.Host.Addr(8502), token, http.StatusOK},
			{"plain without a token", container, m.Host.Addr(8502), "", http.StatusForbidden},
			{"plain from loopback", m.Host, "127.0.0.1:8503", "", http.StatusForbidden},
		} {
			resp, err := (&http.Client{Transport: plainTransport(tt.from)}).Get("http://" + tt.addr + "/v1/catalog/services?token=" + tt.token)
			if err != nil {
				t.Fatalf("%s: %v", tt.name, err)
			}
			resp.Body.Close()
			if resp.StatusCode != tt.want {
				t.Errorf("%s: got status %d, want %d", tt.name, resp.StatusCode, tt.want)
			}
		}
	})
}

func plainTransport(from *testnet.Host) *http.Transport {
	return &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return from.DialTCP(ctx, addr)
	}}
}

func TestConsulAddressErrors(t *testing.T) {
	for _, tt := range []struct{ consul, plain, want string }{
		{"", "127.0.0.1:0", "--consul-plain requires --consul"},
		{"127.0.0.1:0,", "", `--consul "": use HOST:PORT`},
		{"127.0.0.1:0", "docker0", `--consul-plain "docker0": use HOST:PORT`},
	} {
		s := DefaultSettings()
		s.Consul.Addr, s.ConsulPlain = tt.consul, tt.plain
		if errs := s.validate("data"); len(errs) != 1 || !strings.Contains(errs[0].Error(), tt.want) {
			t.Errorf("--consul %q --consul-plain %q: got %v, want %q", tt.consul, tt.plain, errs, tt.want)
		}
	}
	s := &Settings{Consul: EndpointSettings{Addr: "127.0.0.1:0"}, ConsulPlain: "192.0.2.1:8500"}
	if _, err := listenConsul(OSSystem{}, s); err == nil || !strings.Contains(err.Error(), "this node is not secured") {
		t.Errorf("--consul-plain on the network without security: got %v", err)
	}
}

func TestConsulCertNames(t *testing.T) {
	const names = "consul.service.example.com consul.service.zurich.example.com"
	for _, tt := range []struct{ consul, bind, want string }{
		{"", "", ""},
		{"127.0.0.1:8500", "", ""},
		{"127.0.0.1:8500", "127.0.0.1:7950", names},
		{"127.0.0.1:8500,10.0.0.1:8500", "", names},
		{":8500", "10.0.0.1:7950", names},
	} {
		s := DefaultSettings()
		s.Consul.Addr, s.Bind, s.Datacenter, s.DNS.Domain = tt.consul, tt.bind, "zurich", "Example.com."
		cfg := s.nodeConfig(OSSystem{}, nil)
		if own, granted := strings.Join(cfg.SharedNames, " "), strings.Join(cfg.AllowSharedNames, " "); own != tt.want || granted != names {
			t.Errorf("--consul %q --bind %q: asks for %q and grants %q, want %q and %q", tt.consul, tt.bind, own, granted, tt.want, names)
		}
	}
}
