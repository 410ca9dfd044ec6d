package node_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// An isolated node stops within its deadline, despite a stuck request, an open session
// and an unsent write.
func TestShutdownHasOneDeadline(t *testing.T) {
	for _, timeout := range []time.Duration{0, 3 * time.Second} {
		t.Run(fmt.Sprint(timeout), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				a1 := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) {
					cfg.ShutdownTimeout, cfg.Durability = timeout, node.DurabilityMemory
				}})[1]
				c.CreateStrong("locks", 1)
				locks, err := a1.Node.Strong(t.Context(), "locks")
				if err == nil {
					_, err = locks.Lock(t.Context(), "lock", nil) // opens a session
				}
				if err != nil {
					t.Fatal(err)
				}
				slow, err := a1.Host.DialTCP(t.Context(), a1.Node.APIAddr())
				if err != nil {
					t.Fatal(err)
				}
				defer slow.Close()
				fmt.Fprint(slow, "PUT /v1/kv/cfg/key HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\nhalf")
				ks := open(t, a1, "cfg")
				nodetest.Settle(time.Second)
				c.Net.Isolate("a1")
				mustPut(t, ks, "unsent", "", nil)

				start := time.Now()
				a1.Stop()
				if took, limit := time.Since(start), cmp.Or(timeout, node.DefaultShutdownTimeout); took > limit {
					t.Errorf("stopped after %v, want at most %v", took, limit)
				}
			})
		})
	}
}

// endedContexts returns the contexts that a deferred Stop is likely to get.
var endedContexts = map[string]func() (context.Context, context.CancelFunc){
	"canceled": func() (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		return ctx, cancel
	},
	"expired": func() (context.Context, context.CancelFunc) {
		return context.WithTimeout(context.Background(), -time.Hour)
	},
	"canceled during the shutdown": func() (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(time.Microsecond, cancel)
		return ctx, cancel
	},
}

func TestStopWithEndedContext(t *testing.T) {
	for name, ended := range endedContexts {
		for _, leave := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/leave=%t", name, leave), func(t *testing.T) {
				t.Parallel()
				nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
					machines := c.Form(nodetest.Shape{Servers: 1, Agents: 1, Configure: func(cfg *node.Config) { cfg.LeaveOnStop = leave && !cfg.Server }})
					s1, a1 := machines[0], machines[1]
					c.CreateStrong("locks", 1)
					locks := must(a1.Node.Strong(t.Context(), "locks"))
					leader := must(locks.Campaign(t.Context(), "jobs", nil, nil))
					ownSession := must(locks.Lock(t.Context(), "cron", &client.LockOptions{TTL: time.Minute}))
					lostFirst := make(chan bool, 1)
					go func() {
						_, err := must(s1.Node.Strong(t.Context(), "locks")).Campaign(t.Context(), "jobs", nil, nil)
						lostFirst <- err == nil && wait.Closed(leader.Lost())
					}()
					ks := open(t, a1, "cfg")
					nodetest.Settle(time.Second)
					mustPut(t, ks, "last", "1", nil)

					ctx, cancel := ended()
					defer cancel()
					if ctx.Err() != nil {
						_ = ownSession.Unlock(ctx) // as if deferred; it does not wait for the release
					}
					if err := a1.Node.Stop(ctx); err != nil || a1.Running() {
						t.Fatalf("Stop returned %v; the node is running: %t", err, a1.Running())
					}
					if got := value(open(t, s1, "cfg"), "last"); got != "1" {
						t.Errorf("the last write at the peer: got %s, want 1", got)
					}
					if _, err := must(s1.Node.Strong(t.Context(), "locks")).TryLock(t.Context(), "cron", nil); err != nil {
						t.Errorf("the lock was not released: %v", err)
					}
					select {
					case ok := <-lostFirst:
						if !ok {
							t.Error("the next leader was elected before Lost was closed")
						}
					case <-time.After(time.Second):
						t.Error("no new leader a second after Stop")
					}
					for _, m := range must(s1.Node.Members(t.Context())) {
						if m.Name == a1.Name() && leave && m.Status != client.MemberLeft {
							t.Errorf("the node is %s, want left", m.Status)
						}
					}
				})
			})
		}
	}
}

func TestStopWithHungDiskIsBounded(t *testing.T) {
	for _, c := range []struct {
		name          string
		timeout, want time.Duration
		canceled      bool
	}{
		{"deadline", 2 * time.Second, 2 * time.Second, false},
		{"deadline after ShutdownTimeout", time.Minute, time.Minute, false},
		{"canceled, with a deadline", 2 * time.Second, 2 * time.Second, true},
		{"canceled", time.Hour, node.DefaultShutdownTimeout, true},
		{"expired", -time.Second, node.DefaultShutdownTimeout, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				m := cluster.Start(node.Config{Name: "n1"})
				ks := open(t, m, "cfg")
				m.Disk.Hang()
				mustPut(t, ks, "key", "1", nil)
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				defer cancel()
				if c.canceled {
					cancel()
				}
				start := time.Now()
				err := m.Node.Stop(ctx)
				if took := time.Since(start); took != c.want || err == nil || !errors.Is(err, ctx.Err()) {
					t.Errorf("Stop returned %v after %v, want the context's error after %v", err, took, c.want)
				}
			})
		})
	}
}
