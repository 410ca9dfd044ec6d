package host_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
)

// A logWatcher is a slog.Handler that closes seen when a record's message starts with
// message.
type logWatcher struct {
	message string
	seen    chan struct{}
	once    *sync.Once
}

func watchLogs(message string) logWatcher {
	return logWatcher{message, make(chan struct{}), new(sync.Once)}
}

func (l logWatcher) Enabled(context.Context, slog.Level) bool { return true }
func (l logWatcher) WithAttrs([]slog.Attr) slog.Handler       { return l }
func (l logWatcher) WithGroup(string) slog.Handler            { return l }

func (l logWatcher) Handle(_ context.Context, r slog.Record) error {
	if strings.HasPrefix(r.Message, l.message) {
		l.once.Do(func() { close(l.seen) })
	}
	return nil
}

// A second server with a live server's name and a different disk is rejected, even
// though dialing that name now reaches it. The voters do not change.
func TestDuplicateServerNameIsRejected(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		c.policy = quick
		names := c.startAll("a", "b", "c")
		c.awaitRegistered(ctx, 3)
		before := members(c.create(ctx, "a", "ks", 3))
		leader := c.leaderOf(ctx, "a", host.System)
		victim := names[slices.IndexFunc(names, func(name string) bool { return name != leader })]

		ln, err := c.network.Host("duplicate").Listen()
		if err != nil {
			t.Fatal(err)
		}
		c.mu.Lock()
		real := c.addrs[victim]
		c.addrs[victim] = "duplicate"
		c.mu.Unlock()
		duplicate, err := host.Open(host.Config{Name: victim, Dir: unsyncedDir(t), Listener: ln, Dial: c.dialer(victim), Alive: c.alive, Bootstrap: names, Policy: quick})
		if err != nil {
			t.Fatal(err)
		}
		for !errors.Is(duplicate.Stuck(), host.ErrConflict) {
			c.sleepOrFail(ctx, "the duplicate server was not rejected: %v", duplicate.Stuck())
		}
		if err := duplicate.Close(ctx); err != nil {
			t.Error(err)
		}
		c.mu.Lock()
		c.addrs[victim] = real
		c.mu.Unlock()
		putKey(t, ctx, replicaOf(t, ctx, c.hosts[victim], "ks"), "key", "value")
		if e, _ := c.hosts[leader].Entry("ks"); !slices.Equal(members(e), before) || e.Keyspace.Change != nil {
			t.Fatalf("voters are %v, before %v; change %+v", members(e), before, e.Keyspace.Change)
		}
	})
}

// A lone server without a bootstrap list reports an error, until another server
// bootstraps the placement table.
func TestServerWithoutBootstrapListReportsError(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, ctx context.Context, c *cluster) {
		h := c.start("late")
		stuck := func(want bool) {
			for (h.Stuck() != nil) != want {
				c.sleepOrFail(ctx, "stuck: %v, want %v", h.Stuck(), want)
			}
		}
		stuck(true)
		short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		if _, err := h.Create(short, host.Spec{Name: "ks"}); err == nil || !strings.Contains(err.Error(), "--bootstrap-servers") {
			t.Fatalf("create: got %v, want an error that mentions --bootstrap-servers", err)
		}
		c.start("first", "first")
		stuck(false)
	})
}
