package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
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

func TestErrorLineIsOneLine(t *testing.T) {
	err := fmt.Errorf("put: \x1b[2J\r\nsecond\n\n%w", client.ErrUnavailable)
	line := errorLine(context.Background(), err)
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

func (s userSystem) canSudo() bool { return !s.root }

func TestSudoHint(t *testing.T) {
	for _, c := range []struct {
		name string
		app  app
		err  error
		want bool
	}{
		{"user, local node", app{sys: userSystem{}, useLocalNode: true, addr: defaultAPIAddr}, client.ErrDenied, true},
		{"user, unreadable file", app{sys: userSystem{}}, fs.ErrPermission, true},
		{"root", app{sys: userSystem{root: true}, useLocalNode: true, addr: defaultAPIAddr}, client.ErrDenied, false},
		{"user with an address or a token", app{sys: userSystem{}, addr: defaultAPIAddr}, client.ErrDenied, false},
		{"user on the socket", app{sys: userSystem{}, useLocalNode: true, addr: "unix:///run/a.sock"}, client.ErrDenied, false},
		{"another error", app{sys: userSystem{}, useLocalNode: true}, client.ErrNotFound, false},
	} {
		if hint := c.app.sudoHint(c.err); strings.Contains(hint, "sudo") != c.want {
			t.Errorf("%s: got hint %q", c.name, hint)
		}
	}
}
