//go:build integration

package commands

import (
	"io"
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestServiceCommands(t *testing.T) {
	t.Parallel()
	a := startAgentProcess(t, "host-1")
	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"register db --port 5432 --tag primary --check-ttl 1h", 0, "registered db"},
		{"ls db", 0, "service:db: no output yet"},
		{"ls db --passing", codeNotFound, "no matching instance"},
		{"check service:db passing", 0, "updated service:db"},
		{"ls DB --passing --tag primary -o raw", 0, "127.0.0.1:5432\n"},
		{"maintenance db on --reason upgrade", 0, "updated db"},
		{"ls --local", 0, "maintenance: upgrade"},
		{"ls -o json", 0, `{"name":"db","tags":["primary"],"passing":0,"warning":0,"critical":1}`},
		{"run db --id db", codeConflict, "already registered"},
		{"register db --check-interval 5s", codeUsage, "--check-http"},
		{"register db --meta version", codeUsage, "NAME=VALUE"},
		{"register d/b", codeUsage, "invalid service name"},
		{"deregister db", 0, "deregistered db"},
		{"deregister db", codeNotFound, "no service with the ID"},
	} {
		r := meshkv(t, strings.Fields("service "+c.line+" --addr "+a.API)...)
		if r.code != c.code || !strings.Contains(r.stdout+r.stderr, c.want) {
			t.Errorf("%s: got %+v, want code %d and %q", c.line, r, c.code, c.want)
		}
	}
}

func TestEntryEndsWithTheWrapperOrItsCommand(t *testing.T) {
	t.Parallel()
	a := startAgentProcess(t, "host-1")
	for _, c := range []struct{ hold, find string }{{"service run web --port 80", "service ls web"}, {"hold ks/k v", "get ks/k"}} {
		exists := func() bool { return meshkv(t, strings.Fields(c.find+" --addr "+a.API)...).code == 0 }
		start := func(script string) (p *process, processesExited func()) {
			cmd := program(t, append(strings.Fields(c.hold+" --addr "+a.API), "--", "sh", "-c", script)...)
			r, w, err := os.Pipe() // every descendant inherits w as its stderr
			if err != nil {
				t.Fatal(err)
			}
			defer w.Close()
			cmd.Env, cmd.Stderr = append(cmd.Env, "PATH=/usr/bin:/bin"), w
			return startProcess(t, cmd), func() {
				defer r.Close()
				if text, err := io.ReadAll(r); err != nil || strings.Contains(string(text), "survived") {
					t.Errorf("%s: a descendant of the command was not terminated: %q, %v", c.hold, text, err)
				}
			}
		}

		p, processesExited := start("trap 'echo forwarded' HUP; (trap '' HUP TERM; echo started; sleep 60; echo survived >&2) & wait; wait")
		p.stdout.nextLine(t)
		p.signal(syscall.SIGHUP)
		p.stdout.await(t, "forwarded")
		if !exists() {
			t.Errorf("%s: no entry while the command runs", c.hold)
		}
		p.signal(syscall.SIGKILL)
		poll(t, "the entry is gone", func() bool { return !exists() })
		processesExited()

		p, processesExited = start("(sleep 60; echo survived >&2) >&2 & exit 7")
		if r := p.wait(); r.code != 7 || exists() {
			t.Errorf("%s: after the command exited with 7: got %+v; entry exists: %v", c.hold, r, exists())
		}
		processesExited()
	}
}
