package services

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/internal/testutil/reference"
)

// An unreachedCluster is a Cluster from which the node has not heard.
type unreachedCluster struct{ Cluster }

func (unreachedCluster) Open(p Purpose) (*Replica, error) {
	if p == IfPresent {
		return nil, nil
	}
	return nil, client.ErrJoining
}

// openCatalog returns a catalog whose probes never get an answer.
func openCatalog(t *testing.T, dir string) (*Catalog, error) {
	c, err := New(Config{
		Self: Member{Name: "a"}, Dir: dir, Cluster: unreachedCluster{}, Level: func() int { return protocol.ServiceDefinitions }, Logger: slog.New(slog.DiscardHandler),
		CheckMemory: func() error { return nil }, CheckDisk: func() error { return nil },
		Dial: func(ctx context.Context, _ string) (net.Conn, error) { <-ctx.Done(); return nil, ctx.Err() },
	})
	if err == nil {
		t.Cleanup(func() { c.Close() })
	}
	return c, err
}

func (c *Catalog) register(s client.Service, o client.RegisterOptions) error {
	return c.change(allowAll, &client.ServiceCall{Kind: client.ServiceRegister, Service: &s, Options: o})
}

func withChecks(name string, checks ...client.HealthCheck) client.Service {
	return client.Service{Name: name, Checks: checks}
}

func TestInvalidDefinitions(t *testing.T) {
	c, _ := openCatalog(t, "")
	ttl := client.HealthCheck{ID: "taken", TTL: time.Hour}
	if err := c.register(withChecks("other", ttl), client.RegisterOptions{}); err != nil {
		t.Fatal(err)
	}
	many := make([]client.HealthCheck, maxChecks+1)
	for i := range many {
		many[i].TTL = time.Hour
	}
	for want, s := range map[string]client.Service{
		"service name \"\"":    {},
		"service name \"a/b":   {Name: "a/b"},
		"service name \"_node": {Name: nodeService},
		"service ID":           {Name: "a", ID: "a\nb"},
		"port separately":      {Name: "a", Address: "localhost:80"},
		"second default":       {Name: "a", Ports: []client.ServicePort{{Name: "a", Port: 1, Default: true}, {Name: "b", Port: 2, Default: true}}},
		"name of its own":      {Name: "a", Ports: []client.ServicePort{{Port: 1}}},
		"number 0 of the port": {Name: "a", Ports: []client.ServicePort{{Name: "a"}}},
		"port 65536":           {Name: "a", Port: 65536},
		"weights":              {Name: "a", Weights: client.ServiceWeights{Warning: 1}},
		"bytes as JSON":        {Name: "a", Tags: []string{strings.Repeat("x", maxDefinition)}},
		"exactly one":          withChecks("a", client.HealthCheck{TTL: time.Second, TCP: "localhost:1"}),
		"host:port":            withChecks("a", client.HealthCheck{TCP: "localhost"}),
		"http://":              withChecks("a", client.HealthCheck{HTTP: "localhost:1/health"}),
		"header":               withChecks("a", client.HealthCheck{HTTP: "http://localhost:1", Header: map[string][]string{"A": {"b\r\nC: d"}}}),
		"method":               withChecks("a", client.HealthCheck{HTTP: "http://localhost:1", Method: "SET"}),
		"not be negative":      withChecks("a", client.HealthCheck{TCP: "localhost:1", Timeout: -time.Hour}),
		"negative":             withChecks("a", client.HealthCheck{TTL: -1}),
		"status":               withChecks("a", client.HealthCheck{TTL: 1, Status: "ok"}),
		"reserved":             withChecks("a", client.HealthCheck{TTL: 1, ID: membershipCheck}),
		"two checks":           withChecks("a", ttl, ttl),
		"already used":         withChecks("a", ttl),
		"at most 64 checks":    withChecks("a", many...),
	} {
		if err := c.register(s, client.RegisterOptions{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestPermissionAndLimitsPrecedeValidation(t *testing.T) {
	c, _ := openCatalog(t, "")
	if err := c.register(client.Service{Name: "db"}, client.RegisterOptions{}); err != nil {
		t.Fatal(err)
	}
	s := withChecks("web", make([]client.HealthCheck, 60_000)...) // each check is invalid
	for _, call := range []client.ServiceCall{
		{Kind: client.ServiceRegister, Service: &s},
		{Kind: client.ServiceRegisterCheck, ID: "db", Check: &s.Checks[0]},
		{Kind: client.ServiceRegisterCheck, Check: &s.Checks[0]},
	} {
		if err := c.change(func(string) error { return client.ErrDenied }, &call); !errors.Is(err, client.ErrDenied) {
			t.Errorf("%s at %q without permission: got %v", call.Kind, call.ID, err)
		}
	}
	if err := c.register(s, client.RegisterOptions{}); !errors.Is(err, client.ErrTooLarge) {
		t.Errorf("with permission: got %v", err)
	}
}

func TestAdditionsToATransientServiceSurviveRestarts(t *testing.T) {
	dir := t.TempDir() + "/services"
	// restart registers the service as its file does, and returns its checks.
	restart := func(checks ...client.HealthCheck) (c *Catalog, got string) {
		c, err := openCatalog(t, dir)
		if err == nil {
			err = c.register(withChecks("web", checks...), client.RegisterOptions{Transient: true})
		}
		if err != nil {
			t.Fatal(err)
		}
		_, instances := c.registry.local(c.cfg.Self, nil)
		for _, check := range instances[0].Checks {
			got += fmt.Sprintf("%s=%s ", check.ID, check.Status)
		}
		return c, got
	}
	add := func(c *Catalog) {
		check := client.HealthCheck{ID: "api", TTL: time.Hour, Status: client.CheckPassing}
		if err := errors.Join(c.registry.registerCheck(allowAll, "web", check, client.RegisterOptions{}), c.registry.setMaintenance(allowAll, "web", true, "")); err != nil {
			t.Fatal(err)
		}
	}
	c, _ := restart(client.HealthCheck{ID: "file", TTL: time.Hour})
	add(c)
	for range 2 {
		if _, got := restart(); got != "api=critical _service_maintenance:web=critical " {
			t.Errorf("after a restart: got %q", got)
		}
	}
	c, _ = restart()
	err := c.registry.deregister(allowAll, "web")
	if c, got := restart(); err != nil || got != "" {
		t.Errorf("after a deregistration: got %q, %v", got, err)
	} else {
		add(c)
	}
	c, _ = openCatalog(t, dir) // the file was deleted
	err = c.registry.dropAdditions()
	if _, got := restart(); err != nil || got != "" || len(c.registry.entries) > 0 {
		t.Errorf("after a run without the service: got %q, %v", got, err)
	}
}

func TestProbesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := openCatalog(t, "")
		probe := client.HealthCheck{TCP: "localhost:1", Status: client.CheckPassing}
		for i := range maxProbes + 1 {
			if err := c.register(withChecks(fmt.Sprint("s", i), probe), client.RegisterOptions{}); errors.Is(err, client.ErrTooLarge) != (i == maxProbes) {
				t.Fatalf("service %d: got %v", i, err)
			}
		}
		time.Sleep(defaultTimeout + time.Second)
		if _, instances := c.registry.local(c.cfg.Self, nil); !strings.HasSuffix(instances[0].Checks[0].Output, "no response within 10s") {
			t.Errorf("got %+v", instances[0].Checks)
		}
	})
}

func TestThresholds(t *testing.T) {
	def := client.HealthCheck{TCP: "localhost:1", SuccessBeforePassing: 2, FailuresBeforeCritical: 3}
	byLetter := map[rune]client.CheckStatus{'p': client.CheckPassing, 'w': client.CheckWarning, 'c': client.CheckCritical}
	s, got := checkState{status: client.CheckCritical}, ""
	for _, result := range "pcppccwpccc" {
		s.observe(&def, byLetter[result], "")
		got += string(s.status[:1])
	}
	if want := "cccpppwpppc"; got != want {
		t.Errorf("got the statuses %s, want %s", got, want)
	}
}

func TestFailuresBeforeWarning(t *testing.T) {
	def := client.HealthCheck{TCP: "localhost:1", SuccessBeforePassing: 2, FailuresBeforeWarning: 2, FailuresBeforeCritical: 4}
	byLetter := map[rune]client.CheckStatus{'p': client.CheckPassing, 'c': client.CheckCritical}
	s, got := checkState{status: client.CheckCritical}, ""
	for _, result := range "ccppccppcccc" {
		s.observe(&def, byLetter[result], "")
		got += string(s.status[:1])
	}
	if want := "cccppwwppwwc"; got != want {
		t.Errorf("got the statuses %s, want %s", got, want)
	}
}

// JSON needs six bytes for a control character.
func TestLargestRecordFitsInAValue(t *testing.T) {
	c, _ := openCatalog(t, "")
	s := withChecks("a", slices.Repeat([]client.HealthCheck{{TTL: time.Hour, Notes: strings.Repeat("x", 400)}}, maxChecks)...)
	if err := c.register(s, client.RegisterOptions{Transient: true}); err != nil {
		t.Fatal(err)
	}
	for id := range c.registry.checks {
		c.registry.updateCheck(allowAll, id, client.CheckWarning, strings.Repeat("\x01", maxOutput))
	}
	if size := len(c.registry.entries["a"].value); size > 64<<10 {
		t.Errorf("the record has %d bytes", size)
	}
}

func TestCheckDeclarations(t *testing.T) {
	dir := t.TempDir() + "/services"
	var ds Declarations
	ds.AddCheck("a.hcl", "web", client.HealthCheck{ID: "up", TTL: time.Hour}, nil)
	if err := ds.Check(dir); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("a check of an undefined service: got %v", err)
	}
	c, _ := openCatalog(t, dir)
	if err := errors.Join(c.register(client.Service{Name: "web"}, client.RegisterOptions{}), ds.Check(dir)); err != nil {
		t.Errorf("a check of a registered service: got %v", err)
	}
	c.register(withChecks("db", client.HealthCheck{ID: "up", TTL: time.Hour}), client.RegisterOptions{})
	if err := ds.Check(dir); !errors.Is(err, client.ErrConflict) {
		t.Errorf("a check ID of a registered service: got %v", err)
	}
}

func TestStore(t *testing.T) {
	dir := t.TempDir() + "/services"
	c, _ := openCatalog(t, dir)
	transient := client.HealthCheck{ID: "transient", TTL: time.Hour}
	if err := errors.Join(
		c.register(withChecks("web", client.HealthCheck{ID: "first", TTL: time.Hour}), client.RegisterOptions{}),
		c.registry.registerCheck(allowAll, "web", transient, client.RegisterOptions{Transient: true}),
		c.register(withChecks("web", client.HealthCheck{ID: "second", TTL: time.Hour}), client.RegisterOptions{KeepChecks: true}),
		c.register(client.Service{Name: "file"}, client.RegisterOptions{}),
		c.register(client.Service{Name: "file"}, client.RegisterOptions{Transient: true}),
	); err != nil {
		t.Fatal(err)
	}
	c, err := openCatalog(t, dir)
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(sortedKeys(c.registry.entries), sortedKeys(c.registry.checks)); got != "[web] [first second]" {
		t.Errorf("after a restart: got %s", got)
	}
	path := c.registry.store.path(c.registry.entries["web"].definition)
	os.Mkdir(path+".new", 0o700) // makes the next save fail
	err = c.register(client.Service{Name: "web"}, client.RegisterOptions{})
	if !errors.Is(err, client.ErrUnknownOutcome) || len(c.registry.checks) != 2 {
		t.Errorf("after a failed save: got %v, and the checks %v", err, sortedKeys(c.registry.checks))
	}
	os.WriteFile(path, []byte(`{"format":4}`), 0o600)
	if _, err := openCatalog(t, dir); err == nil || !strings.Contains(err.Error(), "newer version") || !strings.Contains(err.Error(), path) {
		t.Errorf("a newer format: got %v, want an error with the cause and the path", err)
	}
}

func TestLimitsReference(t *testing.T) {
	reference.Limit(t, "service instances of a node: %s", reference.Count(maxServices))
	reference.Limit(t, "instances that a node accepts at its memory limit: %s", reference.Count(reservedServices))
	reference.Limit(t, "HTTP, TCP, gRPC and script checks of a node: %s", reference.Count(maxProbes))
	reference.Limit(t, "checks of one instance, or of the node itself: %s", reference.Count(maxChecks))
	reference.Limit(t, "definition of an instance with its checks: %s KiB", reference.Count(maxDefinition>>10))
	reference.Limit(t, "output of a check: %s KiB, of which %s bytes", reference.Count(maxOutput>>10), reference.Count(maxPublishedOutput))
}
