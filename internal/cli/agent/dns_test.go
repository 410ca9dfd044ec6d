package agent

import (
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestDNSSettings(t *testing.T) {
	taken, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	busy := taken.LocalAddr().String()
	for want, s := range map[string]DNSSettings{
		"not loopback":      {Addr: "0.0.0.0:0"},
		"HOST:PORT":         {Addr: "8600"},
		"not a DNS domain":  {Addr: busy, Domain: "my domain"},
		"number of seconds": {Addr: busy, TTL: time.Millisecond},
		"not an IP address": {Addr: busy, Forward: []string{"resolver.test"}},
		"is taken":          {Addr: busy},
	} {
		e, err := listenDNS(OSSystem{}, &Settings{DNS: s})
		if e.close(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: got %v, want %q", s, err, want)
		}
	}
}

// On a secured node, DNS reveals exactly the services that the client local may read.
func TestDNSActsAsLocal(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		m := c.Form(nodetest.Shape{Servers: 1, Secured: true})[0]
		for _, name := range []string{"web", "db"} {
			if err := m.Node.Services().Register(t.Context(), client.Service{Name: name, Address: "10.0.0.7"}, nil); err != nil {
				t.Fatal(err)
			}
		}
		catalog := dnsCatalog(m.Node)
		if _, err := catalog.Instances("web"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("without a grant, got %v, want ErrDenied", err)
		}
		grant := &client.Call{Op: client.OpChangeAccess, Key: "local", Access: &client.AccessChange{Read: []string{"_services/web/"}}}
		if _, err := m.Node.API().Call(t.Context(), grant); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "web resolves", func() bool { found, _ := catalog.Instances("web"); return len(found) == 1 })
		if _, err := catalog.Instances("db"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("for another service, got %v, want ErrDenied", err)
		}
	})
}
