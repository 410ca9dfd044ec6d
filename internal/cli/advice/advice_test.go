package advice

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// reworded has a cause, but none of its words.
type reworded struct{ error }

func (e reworded) Error() string { return "reworded" }
func (e reworded) Unwrap() error { return e.error }

func TestAdviceDependsOnValues(t *testing.T) {
	unreachable := func(cause error) error {
		dialer := remote.Dialer{Addr: "host:1", Dial: func(context.Context, string, *client.DialOptions) (remote.Node, error) {
			return nil, errors.Join(client.ErrUnavailable, cause)
		}}
		_, err := dialer.Connect(t.Context())
		return err
	}
	for _, c := range []struct {
		cause error
		want  string
	}{
		{syscall.ENOENT, "check the path, and create any directory that is missing"},
		{syscall.EISDIR, "name a file instead"},
		{syscall.EACCES, "give this user access, or choose another path"},
		{syscall.ENOSPC, "free some space, or choose a path on another disk"},
		{usererr.Usagef("--file: %w", syscall.EROFS), "choose a path on a writable file system"},
		{usererr.WithFix(syscall.ENOENT, "try another"), "try another"},
		{client.ErrNoKeyspace, findKeyspace},
		{unreachable(&net.DNSError{}), "check the host name in --addr or MESHKV_ADDR"},
		{unreachable(syscall.EHOSTUNREACH), "check the address in --addr or MESHKV_ADDR, and the firewalls on the way"},
	} {
		if got, want := Line(reworded{c.cause}, Invocation{}), "reworded; "+c.want; got != want {
			t.Errorf("%v: got %q, want %q", c.cause, got, want)
		}
		lookalike := errors.New(c.cause.Error())
		if got := Line(lookalike, Invocation{}); got != display.OneLine(lookalike.Error()) {
			t.Errorf("the text of %q alone gets advice: %q", c.cause, got)
		}
	}
}

// The general advice, to read the key, does not suit the removal of a keyspace.
func TestAdviceForRemovalWithUnknownOutcome(t *testing.T) {
	if got := Line(client.ErrUnknownOutcome, Invocation{Command: "keyspace rm"}); !strings.Contains(got, "'meshkv keyspace ls --removed'") {
		t.Errorf("got %q, want the advice to list the removed keyspaces", got)
	}
}

func TestAdviceForVotersWithUnknownOutcome(t *testing.T) {
	if got := Line(client.ErrUnknownOutcome, Invocation{Command: "voters"}); !strings.Contains(got, "'meshkv voters KEYSPACE'") {
		t.Errorf("got %q, want the advice to list the voters", got)
	}
}

func TestLine(t *testing.T) {
	missing := &fs.PathError{Op: "open", Path: "/a", Err: fs.ErrNotExist}
	listen := &net.OpError{Op: "listen", Net: "tcp", Err: os.NewSyscallError("bind", errors.New("refused"))}
	sent := func(code string, err error) error { return client.ErrorOf(code, err.Error()) }
	for _, c := range []struct {
		name string
		err  error
		want string
	}{
		{"own advice", usererr.Advised(usererr.Usagef("%w; create it", missing)), "/a: file does not exist; create it"},
		{"own advice for a class", usererr.Advised(client.ErrNotFound), "not found"},
		{"hidden cause", &usererr.Error{Text: "failed", Cause: missing}, "failed"},
		{"system call", fmt.Errorf("--dns: %w", listen), "--dns: refused"},
		{"Go field", fmt.Errorf("start: %w", setting.ForGo(setting.Errorf("set %s", setting.Init))), "start: set --init"},
		{"deadline", fmt.Errorf("%w: %w", client.ErrTimeout, context.DeadlineExceeded), "timeout; a larger --timeout allows more time"},

		// These cases use the sources of the messages, so they fail if a source is reworded.
		{"node's deadline", sent("timeout", fmt.Errorf("timeout: %w", context.DeadlineExceeded)), "timeout; a larger --timeout allows more time"},
		{"node's keyspace", sent("not_found", client.ErrNoKeyspace), "not found: no such keyspace; " + findKeyspace},
		{"node's quorum", sent("unknown_outcome", fmt.Errorf("%w: %w", client.ErrUnknownOutcome, client.ErrNoQuorum)), "outcome unknown: no quorum; a node that the write needs " +
			"did not answer, and a strong keyspace may have lost its quorum: 'meshkv doctor' shows which nodes are down; " + unknownOutcome},
		{"node's data types", sent("needs_eventual", client.ErrTypes("s")), "not offered by strong keyspaces: keyspace s is strong and has plain keys only, " +
			"no counters, sets or other data types: use a transaction ('meshkv txn'), or an eventual keyspace"},

		{"node's disk", client.ErrorOf("internal", "sync: There is not enough space on the disk."), "sync: There is not enough space on the disk.; free some space, or choose a path on another disk"},
		{"node's advice", client.ErrorOf("not_found", "gone; run 'meshkv wait'"), "gone; run 'meshkv wait'"},
		{"node's strong keyspace", client.ErrorOf("not_found", "no such keyspace s: create it with mode strong"), "no such keyspace s; 'meshkv keyspace create s --mode strong' creates it"},
		{"old node's pool", client.ErrorOf("exhausted", "nothing suitable is free: nothing suitable is free in the pool"), "nothing suitable is free in the pool"},
		{"old node's steps", client.ErrorOf("internal", "a: dial tcp 192.0.2.1:1: connect: b: mesh: unknown member"), "a: b: unknown member"},
	} {
		if got := Line(c.err, Invocation{Command: "get"}); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
