package services

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// A node stores nothing that version 0.3 would misread while it can still be downgraded.
func TestNewerStoreFormat(t *testing.T) {
	for _, s := range []client.Service{
		withChecks("a", client.HealthCheck{GRPC: "localhost:1"}),
		withChecks("a", client.HealthCheck{TCP: "localhost:1", Timeout: time.Hour}),
		{Name: "a:b"},
		{Name: "a", TaggedAddresses: map[string]client.ServiceAddress{"wan": {Address: "b"}}},
	} {
		dir := t.TempDir()
		c, _ := openCatalog(t, dir)
		wantFormat := func(s client.Service, want string) {
			t.Helper()
			err := c.register(s, client.RegisterOptions{})
			s.ID = s.Name
			text, _ := os.ReadFile(c.registry.store.path(&definition{Service: s}))
			if err != nil || !strings.HasPrefix(string(text), `{"format":`+want) {
				t.Errorf("stored %s, %v; want format %s", text, err, want)
			}
		}
		c.registry.level = func() int { return protocol.ServiceDefinitions - 1 }
		if err := c.register(s, client.RegisterOptions{}); !errors.Is(err, client.ErrNotUpgraded) {
			t.Errorf("%+v in a mixed cluster: %v", s, err)
		}
		if err := c.register(s, client.RegisterOptions{Transient: true}); err != nil {
			t.Errorf("%+v as a transient service: %v", s, err)
		}
		c.registry.level = func() int { return protocol.ServiceDefinitions }
		wantFormat(s, "2")
		wantFormat(client.Service{Name: "plain"}, "1")
		c.Close()
		if c, err := openCatalog(t, dir); err != nil || len(c.registry.entries) != 2 {
			t.Errorf("reopen with %+v: %v", s, err)
		}
	}
}
