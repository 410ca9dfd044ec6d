package api

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// A strongCluster is a cluster that also has the strong keyspace s.
type strongCluster struct {
	*cluster
	s *strongtest.Keyspace

	mu    sync.Mutex // protects the fields below
	admin []string   // log of administrative calls
	fail  error      // returned by administrative calls
}

func newStrongCluster(t testing.TB) *strongCluster {
	return &strongCluster{cluster: newCluster(t, 5), s: strongtest.Open(t, "s")}
}

func (c *strongCluster) Keyspace(ctx context.Context, name string) (client.Keyspace, error) {
	if c.IsStrong(name) {
		return c.s, nil
	}
	return c.cluster.Keyspace(ctx, name)
}

func (c *strongCluster) Lookup(name string) (client.Keyspace, error) {
	if c.IsStrong(name) {
		return c.s, nil
	}
	return c.cluster.Lookup(name)
}

func (c *strongCluster) IsStrong(name string) bool { return name == "s" }

func (c *strongCluster) StrongCall(ctx context.Context, name string, call *client.StrongCall) (client.StrongReply, error) {
	if !c.IsStrong(name) {
		return client.StrongReply{}, fmt.Errorf("%w: %s is eventual", client.ErrNeedsStrong, name)
	}
	return c.s.StrongCall(ctx, name, call)
}

func (c *strongCluster) note(format string, args ...any) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.admin = append(c.admin, fmt.Sprintf(format, args...))
	return c.fail
}

func (c *strongCluster) noted() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer func() { c.admin = nil }()
	return strings.Join(c.admin, "; ")
}

func (c *strongCluster) CreateKeyspace(_ context.Context, spec client.KeyspaceSpec) error {
	return c.note("create %s %s %d %d", spec.Name, spec.Mode, spec.Voters, spec.Quota)
}
func (c *strongCluster) RemoveKeyspace(_ context.Context, name string) error {
	return c.note("remove %s", name)
}
func (c *strongCluster) JoinKeyspace(_ context.Context, name string) error {
	return c.note("join %s", name)
}
func (c *strongCluster) LeaveKeyspace(_ context.Context, name string, _ bool) error {
	return c.note("leave %s", name)
}
func (c *strongCluster) AllowDrops(context.Context, string, time.Duration) error { return nil }
func (c *strongCluster) StrongInfo(_ context.Context, name string) (client.StrongInfo, error) {
	return client.StrongInfo{Name: name, Group: "s#1", Leader: "n1", Term: 3, Voters: []client.StrongVoter{{Server: "n1", Replica: "n1/ab", Role: "voter", Alive: true}}},
		c.note("info %s", name)
}
func (c *strongCluster) AddVoter(_ context.Context, keyspace, server string) error {
	return c.note("add %s %s", keyspace, server)
}
func (c *strongCluster) RemoveVoter(_ context.Context, keyspace, server string) error {
	return c.note("rm %s %s", keyspace, server)
}
func (c *strongCluster) Decommission(_ context.Context, server string) error {
	return c.note("decommission %s", server)
}
func (c *strongCluster) RecoverKeyspace(_ context.Context, name, survivor string) (client.RecoveryReport, error) {
	return client.RecoveryReport{Epoch: 2, Survivor: survivor, Index: 7, Term: 3}, c.note("recover %s %s", name, survivor)
}

var _ StrongBackend = (*strongCluster)(nil)

// A step is one request of a script, with the expected status and a substring of the
// expected body.
type step struct {
	method, target, body string
	status               int
	want                 string
}

func run(t *testing.T, addr string, steps []step) {
	t.Helper()
	for i, s := range steps {
		resp, body := exchange(t, addr, s.method, s.target, s.body)
		if resp.StatusCode != s.status || !strings.Contains(body, s.want) {
			t.Fatalf("step %d, %s %s %s: got %d %s, want %d %s", i+1, s.method, s.target, s.body, resp.StatusCode, body, s.status, s.want)
		}
		if s.status >= 400 {
			var e errorJSON
			if err := json.Unmarshal([]byte(body), &e); err != nil || e.Error.Code == "" || e.Error.Message == "" {
				t.Errorf("step %d: error body %q: %v", i+1, body, err)
			}
		}
	}
}
