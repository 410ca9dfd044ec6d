package commands

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestLockCalls(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"lock", "locks/a"}, "Lock a 15s"},
		{[]string{"lock", "locks/a/b", "--ttl", "2m"}, "Lock a/b 2m0s"},
		{[]string{"lock", "locks/a", "--shared"}, "RLock a 15s"},
		{[]string{"lock", "locks/a", "--places", "3"}, "Semaphore a 3 15s"},
		{[]string{"elect", "locks/a", "host-1"}, "Campaign a host-1 15s"},
	} {
		s := newFakeStrong()
		n := &fakeNode{strong: s}
		cmd := fakeCommand(t, n, append(c.args, "-o", "raw")...).start()
		cmd.stdout.nextLine(t)
		if r := cmd.interrupt(); r != (result{codeInterrupted, "7\n", "meshkv: interrupted\n"}) || n.opened != "locks" || !slices.Equal(s.calls, []string{c.want, "Unlock"}) {
			t.Errorf("%v: %+v, keyspace %s, calls %q", c.args, r, n.opened, s.calls)
		}
	}
}

func TestLockUsage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"lock"}, "KS/NAME is missing"},
		{[]string{"lock", "locks"}, "has no key"},
		{[]string{"lock", "locks/a", "true"}, "after --"},
		{[]string{"lock", "locks/a", "--"}, "no command"},
		{[]string{"lock", "locks/a", "--", "no-such-command"}, "no-such-command"},
		{[]string{"lock", "locks/a", "--ttl", "10ms", "--", "true"}, "between 1s and 285 years"},
		{[]string{"lock", "locks/a", "--places", "0", "--", "true"}, "at least one"},
		{[]string{"lock", "locks/a", "--places", "2", "--shared", "--", "true"}, "choose one"},
		{[]string{"elect", "locks/a"}, "VALUE is missing"},
		{[]string{"elect", "locks/a", "--", "true"}, "VALUE is missing"},
		{[]string{"elect", "locks/a", "x", "--observe"}, `unexpected argument "x"`},
	} {
		s := newFakeStrong()
		r := fakeRun(t, &fakeNode{strong: s}, "", c.args...)
		if r.code != codeUsage || !strings.Contains(r.stderr, c.want) || strings.Count(r.stderr, "\n") != 1 || len(s.calls) > 0 {
			t.Errorf("%v: got %+v, calls %q; want one line with %q", c.args, r, s.calls, c.want)
		}
	}
}

func TestLockNotObtained(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		wait := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		for _, c := range []struct {
			name string
			err  func(ctx context.Context) error
			code int
		}{
			{"held by another", wait, codeTimeout},
			{"no majority", func(ctx context.Context) error { return errors.Join(client.ErrNoQuorum, wait(ctx)) }, codeUnavailable},
			{"session lost", func(context.Context) error { return client.ErrSessionLost }, codeConflict},
			{"eventual keyspace", func(context.Context) error { return client.ErrNeedsStrong }, codeError},
		} {
			s := newFakeStrong()
			s.lockErr = c.err
			r := fakeRun(t, &fakeNode{strong: s}, "", "lock", "locks/a", "--timeout", "10s")
			if r.code != c.code || strings.Count(r.stderr, "\n") != 1 || !slices.Equal(s.calls, []string{"Lock a 15s"}) {
				t.Errorf("%s: got %+v, calls %q; want code %d", c.name, r, s.calls, c.code)
			}
		}
	})
}

// A second command gets the lock, with a higher fencing token, once the first is
// interrupted. It exits when a partition makes it lose the lock.
func TestLockUntilInterrupted(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		bed.must("keyspace", "create", "locks", "--mode", "strong", "--timeout", "60s", addr)
		type held struct{ Token uint64 }
		first := bed.command("lock", "locks/a", "-o", "json", addr).start()
		before := decode[held](t, first.stdout.nextLine(t))
		second := bed.command("lock", "locks/a", "-o", "json", addr).start()
		nodetest.Settle(time.Minute) // several times the TTL
		if got := second.stdout.String(); got != "" {
			t.Fatalf("the lock has a second holder: %s", got)
		}
		if r := first.interrupt(); r.code != codeInterrupted {
			t.Errorf("first holder: %+v", r)
		}
		if after := decode[held](t, second.stdout.nextLine(t)); after.Token <= before.Token {
			t.Errorf("fencing token %d follows %d", after.Token, before.Token)
		}
		bed.cluster.Net.Isolate(bed.operator.machine.Name())
		if r := second.wait(); r.code != codeConflict || !strings.Contains(r.stderr, "lock locks/a was lost") {
			t.Errorf("second holder: %+v", r)
		}
	})
}
