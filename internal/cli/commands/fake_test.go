package commands

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A fakeNode is a node whose responses the test defines. Calls without a defined
// response panic.
type fakeNode struct {
	otherMethods
	client.Caller
	client.StrongAdmin
	client.KeyspaceOperator
	strong   client.Strong
	keyspace client.Keyspace
	opened   string // name of the most recently opened keyspace
}

// otherMethods supplies the remaining methods of client.Cluster. The extra level of
// embedding lets fakeNode.StrongAdmin take precedence over them.
type otherMethods struct{ client.Cluster }

func (n *fakeNode) Close() error { return nil }

func (n *fakeNode) Strong(_ context.Context, name string) (client.Strong, error) {
	n.opened = name
	return n.strong, nil
}

// Keyspaces fails unless the test has defined it. Commands call it for their notes.
func (n *fakeNode) Keyspaces(ctx context.Context) ([]client.KeyspaceInfo, error) {
	if n.Cluster == nil {
		return nil, client.ErrUnavailable
	}
	return n.Cluster.Keyspaces(ctx)
}

// History fails as it does for a strong keyspace.
func (n *fakeNode) History(context.Context, string, string, *client.HistoryOptions) (client.History, error) {
	return client.History{}, client.ErrNeedsEventual
}

func (n *fakeNode) Keyspace(_ context.Context, name string) (client.Keyspace, error) {
	n.opened = name
	if n.keyspace == nil {
		return nil, client.ErrNoKeyspace
	}
	return n.keyspace, nil
}

// A fakeStrong grants every lock at once, or fails with lockErr.
type fakeStrong struct {
	client.Strong
	lockErr func(ctx context.Context) error
	unlock  func() error
	lost    chan struct{}

	mu    sync.Mutex // protects calls
	calls []string
}

func newFakeStrong() *fakeStrong {
	return &fakeStrong{
		lost:    make(chan struct{}),
		lockErr: func(context.Context) error { return nil },
		unlock:  func() error { return nil },
	}
}

func (s *fakeStrong) called(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, fmt.Sprintf(format, args...))
}

func (s *fakeStrong) grant(ctx context.Context, call string) (*fakeHeld, error) {
	s.called("%s", call)
	if err := s.lockErr(ctx); err != nil {
		return nil, err
	}
	return &fakeHeld{s}, nil
}

func (s *fakeStrong) Lock(ctx context.Context, name string, o *client.LockOptions) (client.Held, error) {
	return s.grant(ctx, fmt.Sprintf("Lock %s %v", name, o.TTL))
}

func (s *fakeStrong) RLock(ctx context.Context, name string, o *client.LockOptions) (client.Held, error) {
	return s.grant(ctx, fmt.Sprintf("RLock %s %v", name, o.TTL))
}

func (s *fakeStrong) Semaphore(ctx context.Context, name string, places int, o *client.LockOptions) (client.Held, error) {
	return s.grant(ctx, fmt.Sprintf("Semaphore %s %d %v", name, places, o.TTL))
}

func (s *fakeStrong) Campaign(ctx context.Context, name string, value []byte, o *client.LockOptions) (client.Leadership, error) {
	return s.grant(ctx, fmt.Sprintf("Campaign %s %s %v", name, value, o.TTL))
}

type fakeHeld struct{ s *fakeStrong }

func (h *fakeHeld) Token() client.FencingToken { return 7 }
func (h *fakeHeld) Session() client.SessionID  { return 12 }
func (h *fakeHeld) Lost() <-chan struct{}      { return h.s.lost }

func (h *fakeHeld) Unlock(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	h.s.called("Unlock")
	return h.s.unlock()
}

func (h *fakeHeld) Proclaim(context.Context, []byte) error { return nil }

// fakeCommand prepares a command that talks to n, whatever its address.
func fakeCommand(t *testing.T, n remote.Node, args ...string) *command {
	c := newCommand(t, args...)
	c.app.dial = func(context.Context, string, *client.DialOptions) (remote.Node, error) { return n, nil }
	return c
}

// fakeRun runs a command that talks to n.
func fakeRun(t *testing.T, n remote.Node, stdin string, args ...string) result {
	t.Helper()
	c := fakeCommand(t, n, args...)
	c.app.stdin = strings.NewReader(stdin)
	return c.run()
}

// Call answers like a node of a version that lacks the operation.
func (n *fakeNode) Call(context.Context, *client.Call) (client.Reply, error) {
	return client.Reply{}, client.ErrBadRequest
}

func (*fakeNode) Settings(context.Context, string) (client.KeyspaceSettings, error) {
	return client.KeyspaceSettings{}, client.ErrNotFound
}
