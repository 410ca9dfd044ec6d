package commands

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

func TestExitCode(t *testing.T) {
	stopped, stop := context.WithCancelCause(context.Background())
	stop(errInterrupted)
	for _, c := range []struct {
		err  error
		ctx  context.Context
		code int
	}{
		{nil, nil, 0},
		{errors.New("anything"), nil, 1},
		{client.ErrTooLarge, nil, 1},
		{client.ErrUnknownOutcome, nil, 1},
		{client.ErrBadRequest, nil, 2},
		{usererr.Usagef("x"), nil, 2},
		{usererr.Usagef("x: %w", client.ErrNotFound), nil, 2},
		{usererr.WithFix(client.ErrNotFound, "x"), nil, 3},
		{client.ErrNotFound, nil, 3},
		{client.ErrConflict, nil, 4},
		{client.ErrSessionLost, nil, 4},
		{client.ErrNotHeld, nil, 4},
		{client.ErrPoolExhausted, nil, 4},
		{client.ErrFutureRevision, nil, 2},
		{client.ErrCompacted, nil, 1},
		{client.ErrFull, nil, 1},
		{client.ErrNeedsStrong, nil, 1},
		{client.ErrUnavailable, nil, 5},
		{client.ErrJoining, nil, 5},
		{errors.Join(client.ErrJoining, client.ErrNoKeyspace), nil, 5},
		{client.ErrDraining, nil, 5},
		{client.ErrFrozen, nil, 4},
		{client.ErrOverloaded, nil, 5},
		{client.ErrNoQuorum, nil, 5},
		{&client.WriteConcernError{Acked: 1, Want: 2}, nil, 5},
		{errors.Join(client.ErrNoQuorum, context.DeadlineExceeded), nil, 5},
		{&childExit{code: 130}, nil, 130},
		{client.ErrDenied, nil, 6},
		{client.ErrTimeout, nil, 124},
		{context.DeadlineExceeded, nil, 124},
		{context.Canceled, stopped, 130},
		{client.ErrNotFound, stopped, 3}, // the command failed by itself before it noticed the signal
		{errors.Join(client.ErrUnknownOutcome, context.DeadlineExceeded), nil, 1},
		{&usererr.Error{Text: "step 3", Cause: errors.New("a check of the tour failed")}, nil, 1},
	} {
		ctx := c.ctx
		if ctx == nil {
			ctx = context.Background()
		}
		err := c.err
		if err != nil {
			err = fmt.Errorf("put: %w", err)
		}
		if got := exitCode(ctx, err); got != c.code {
			t.Errorf("%v: got %d, want %d", c.err, got, c.code)
		}
	}
}

// A node's error keeps only its first class, so the cause arrives as text.
func TestUnknownOutcomeNamesTheQuorum(t *testing.T) {
	err := client.ErrorOf("unknown_outcome", fmt.Sprintf("%v: %v: %v", client.ErrUnknownOutcome, client.ErrUnavailable, context.DeadlineExceeded))
	line := errorLine(context.Background(), err, advice.Invocation{Command: "put"})
	for _, want := range []string{"quorum", "meshkv doctor", "read the key"} {
		if !strings.Contains(line, want) {
			t.Errorf("got %q, want it to say %q", line, want)
		}
	}
}

func TestErrorLineIsOneLine(t *testing.T) {
	err := fmt.Errorf("put: \x1b[2J\r\nsecond\n\n%w", client.ErrUnavailable)
	line := errorLine(context.Background(), err, advice.Invocation{})
	if strings.ContainsAny(line, "\n\r\x1b") {
		t.Errorf("got %q", line)
	}
	for _, want := range []string{"second", "not reachable", "--addr"} {
		if !strings.Contains(line, want) {
			t.Errorf("got %q, want it to say %q", line, want)
		}
	}
}

// A userSystem is the machine as root or another user sees it.
type userSystem struct {
	osSystem
	root bool
}

func (s userSystem) CanSudo() bool { return !s.root }

func TestSudoComesFirst(t *testing.T) {
	denied := &fs.PathError{Op: "open", Path: "/etc/a", Err: fs.ErrPermission}
	socket := fmt.Errorf("connect to unix:///a.sock: %w: %w", client.ErrUnavailable, fs.ErrPermission)
	for _, c := range []struct {
		name string
		root bool
		args string
		err  error
		want string
	}{
		{"user, local node", false, "", client.ErrDenied, "on a node of a secured cluster, run the command with sudo: denied"},
		{"user, unreadable file", false, "", denied, "run the command with sudo: /etc/a: permission denied"},
		{"user, closed socket", false, "--addr unix:///a.sock", socket, "run the command with sudo: " + socket.Error()},
		{"root", true, "", client.ErrDenied, "denied"},
		{"user with an address", false, "--addr host-1", client.ErrDenied, "denied"},
		{"user on the socket", false, "--addr unix:///a.sock", client.ErrDenied, "denied"},
		{"file of the node", false, "", client.ErrorOf("internal", "a.hcl: permission denied"), "a.hcl: permission denied; give this user access, or choose another path"},
	} {
		cmd := newCommand(t, strings.Fields("members "+c.args)...)
		cmd.app.sys = userSystem{root: c.root}
		cmd.app.dial = func(context.Context, string, *client.DialOptions) (remote.Node, error) { return nil, c.err }
		if r := cmd.run(); r.stderr != "meshkv: "+c.want+"\n" {
			t.Errorf("%s: got %q, want %q", c.name, r.stderr, c.want)
		}
	}
}
