package services

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
)

// A node stores nothing that an older version would misread while it can still be downgraded.
func TestNewerStoreFormat(t *testing.T) {
	for _, row := range []struct {
		format string
		level  int
		client.Service
	}{
		{"2", 5, withChecks("a", client.HealthCheck{GRPC: "localhost:1"})},
		{"2", 5, withChecks("a", client.HealthCheck{TCP: "localhost:1", Timeout: time.Hour})},
		{"2", 5, client.Service{Name: "a:b"}},
		{"2", 5, client.Service{Name: "a", TaggedAddresses: map[string]client.ServiceAddress{"wan": {Address: "b"}}}},
		{"3", 6, withChecks("a", client.HealthCheck{TCP: "localhost:1", TCPUseTLS: true})},
		{"3", 6, withChecks("a", client.HealthCheck{TCP: "localhost:1", FailuresBeforeWarning: 1, FailuresBeforeCritical: 2})},
		{"3", 6, withChecks("a", slices.Repeat([]client.HealthCheck{{TTL: time.Hour}}, 17)...)},
		{"3", 6, client.Service{Name: "a", Address: "[::1]"}},
		{"3", 6, client.Service{Name: "a", Ports: []client.ServicePort{{Name: "http", Port: 80}}}},
	} {
		s := row.Service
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
		c.registry.level = func() int { return row.level - 1 }
		if err := c.register(s, client.RegisterOptions{}); !errors.Is(err, client.ErrNotUpgraded) {
			t.Errorf("%+v in a mixed cluster: %v", s, err)
		}
		if err := c.register(s, client.RegisterOptions{Transient: true}); err != nil {
			t.Errorf("%+v as a transient service: %v", s, err)
		}
		c.registry.level = func() int { return row.level }
		wantFormat(s, row.format)
		wantFormat(client.Service{Name: "plain"}, "1")
		c.Close()
		if c, err := openCatalog(t, dir); err != nil || len(c.registry.entries) != 2 {
			t.Errorf("reopen with %+v: %v", s, err)
		}
	}
}
