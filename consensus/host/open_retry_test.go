package host_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// A logFunc passes each line of a text log to a function.
type logFunc func(line string)

func (f logFunc) Write(b []byte) (int, error) {
	f(string(b))
	return len(b), nil
}

// A shared log that cannot be opened is retried periodically, and not in a busy loop.
func TestFailedOpenOfSharedLogBacksOff(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		const busy = 100
		names := c.startAll("a", "b", "c")
		log := c.create(ctx, "a", "ks", 3).Keyspace.Log
		replicaOf(t, ctx, c.hosts["b"], "ks")
		c.stop("b")
		obstacle := filepath.Join(c.files("b", "groups/"+log+"#*")[0], "snapshots")
		if err := errors.Join(os.RemoveAll(obstacle), os.WriteFile(obstacle, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		var failures atomic.Int64
		c.logs = slog.NewTextHandler(logFunc(func(line string) {
			if strings.Contains(line, "failed to open") && failures.Add(1) == busy {
				os.Remove(obstacle) // a busy loop would stop virtual time
			}
		}), nil)
		b := c.start("b", names...)
		time.Sleep(10 * time.Second)
		if n := failures.Load(); n == 0 || n >= busy {
			t.Fatalf("%d attempts failed in 10 s, want a few", n)
		}
		if err := os.Remove(obstacle); err != nil {
			t.Fatal(err)
		}
		replicaOf(t, ctx, b, "ks")
	})
}
