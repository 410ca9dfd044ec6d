package commands

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// typing makes the command behave as on a terminal on which the user types a line.
func (c *command) typing(line string) *command {
	c.app.interactive, c.app.stdin = true, strings.NewReader(line+"\n")
	return c
}

// expect fails the test unless r has the exit code, and its output contains all of texts.
func (r result) expect(t *testing.T, code int, texts ...string) {
	t.Helper()
	if r.code != code {
		t.Errorf("got %+v, want exit code %d", r, code)
	}
	for _, text := range texts {
		if !strings.Contains(r.stdout+r.stderr, text) {
			t.Errorf("got %+v, want %q", r, text)
		}
	}
}

func TestListAndReleaseLock(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		addr := "--addr=" + bed.startServer("host-1").http
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s", addr)
		type held struct {
			Token   uint64
			Session string
		}
		stuck := bed.command("lock", "jobs/backup", "-o", "json", addr).start()
		first := decode[held](t, stuck.stdout.nextLine(t))
		nodetest.Settle(time.Minute)
		next := bed.command("lock", "jobs/backup", "-o", "json", addr).start()
		nodetest.Settle(time.Second)
		bed.meshkv("locks", "ls", addr).expect(t, codeOK, "held", "waiting", "1m1s")

		type holder struct {
			held
			client.SessionOrigin
		}
		lock := decode[struct{ Holders, Waiting []holder }](t, bed.must("locks", "ls", "jobs", "-o", "json", addr))
		host, _ := os.Hostname()
		if len(lock.Holders) != 1 || len(lock.Waiting) != 1 {
			t.Fatalf("got %+v", lock)
		}
		h := lock.Holders[0]
		if age := time.Since(h.Since); h.held != first || h.Host != host || !strings.HasSuffix(h.Process, fmt.Sprintf("[%d]", os.Getpid())) || age < time.Minute || age > 2*time.Minute {
			t.Errorf("got holder %+v, want %+v on %s for a minute", h, first, host)
		}
		bed.meshkv("sessions", "ls", addr).expect(t, codeOK, host, "1m1s", "15s", "backup")

		release := []string{"locks", "release", "jobs/backup", addr}
		bed.meshkv(release...).expect(t, codeUsage, "--yes")
		bed.command(release...).withEnv(map[string]string{"MESHKV_YES": "true"}).run().expect(t, codeUsage)
		bed.meshkv(append(release, "--token=999")...).expect(t, codeConflict, "not held with fencing token 999")
		bed.meshkv("locks", "release", "jobs/other", "--yes", addr).expect(t, codeNotFound, "not held")
		bed.command(release...).typing("no").run().expect(t, codeError, "host "+host, "nothing was changed")
		if got := next.stdout.String(); got != "" {
			t.Fatalf("the lock was released early: %s", got)
		}
		bed.command(release...).typing("jobs/backup").run().expect(t, codeOK, "released")
		if second := decode[held](t, next.stdout.nextLine(t)); second.Token <= first.Token {
			t.Errorf("fencing token %d follows %d", second.Token, first.Token)
		}
		stuck.wait().expect(t, codeConflict, "was lost")
	})
}

// A listing continues beyond one page of names, and a shared lock is released one holder
// at a time.
func TestManyLocks(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startServer("host-1")
		addr := "--addr=" + server.http
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s", addr)
		jobs, err := bed.dial(server.http, "").Strong(t.Context(), "jobs")
		if err != nil {
			t.Fatal(err)
		}
		names := []string{"a", "b", "b", "c"}
		for i := range 120 {
			names = append(names, fmt.Sprint("b/", i))
		}
		for _, name := range names {
			if _, err := jobs.RLock(t.Context(), name, nil); err != nil {
				t.Fatal(err)
			}
		}
		for prefix, want := range map[string]int{"jobs": 123, "jobs/b": 121, "jobs/b/": 120, "jobs/c": 1, "jobs/d": 0} {
			if got := strings.Count(bed.must("locks", "ls", prefix, "-o", "raw", addr), "\n"); got != want {
				t.Errorf("locks ls %s: got %d locks, want %d", prefix, got, want)
			}
		}
		bed.meshkv("locks", "release", "jobs/b", "--yes", addr).expect(t, codeUsage, "2 holders", "--token")
		bed.command("keyspace", "rm", "jobs", addr).typing("").run().expect(t, codeError, "locks that are in use")
	})
}

func TestLockHolderInSecuredCluster(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		server := bed.startSecured("host-1")
		root := "--addr=" + server.socket()
		bed.must("keyspace", "create", "jobs", "--mode", "strong", "--timeout", "60s", root)
		as := func(name string, grants ...string) func(args ...string) *command {
			token := strings.TrimSpace(bed.must(append([]string{"token", name, "-o", "raw", root}, grants...)...))
			return func(args ...string) *command {
				return bed.command(append(args, "--addr=https://"+server.http)...).withEnv(map[string]string{accessTokenEnv: token})
			}
		}
		worker, viewer := as("worker", "--write", "jobs/backup"), as("viewer", "--read", "jobs")
		worker("lock", "jobs/backup").start().stdout.nextLine(t)
		viewer("locks", "ls", "jobs").run().expect(t, codeOK, "worker")
		viewer("sessions", "ls", "jobs").run().expect(t, codeOK, "backup")
		viewer("locks", "release", "jobs/backup", "--yes").run().expect(t, codeDenied)
		bed.meshkv("sessions", "ls", root).expect(t, codeOK, "worker")
		bed.meshkv("locks", "release", "jobs/backup", "--yes", root).expect(t, codeOK, "client worker")
	})
}
