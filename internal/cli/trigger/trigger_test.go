package trigger

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

func TestTrigger(t *testing.T) {
	for _, updatesOnly := range []bool{false, true} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			machines := c.Form(nodetest.Shape{Agents: 2})
			local, writer := machines[0], client.NewKeyspace(machines[1].Client(nil), "config")
			put := func(key string, n int, pause time.Duration) {
				for i := range n {
					if _, err := writer.Put(t.Context(), key, fmt.Append(nil, i), nil); err != nil {
						t.Fatal(err)
					}
					time.Sleep(pause)
				}
			}
			var runs, outages, takes atomic.Int64
			expect := func(what string, want int64) {
				t.Helper()
				if time.Sleep(20 * time.Second); runs.Load() != want {
					t.Errorf("%s: %d runs, want %d", what, runs.Load(), want)
				}
				runs.Store(0)
			}
			addr := local.Node.APIAddr()
			trigger := Trigger{
				Open: func(ctx context.Context) (io.Closer, client.Watch, error) {
					node, err := client.Dial(ctx, addr, &client.DialOptions{DialTo: local.Host.DialTCP, GiveUpAfter: remote.WatchTimeout})
					if err != nil {
						return nil, nil, err
					}
					w, err := client.NewKeyspace(node, "config").Watch(ctx, "app/", nil)
					if err != nil {
						node.Close()
					}
					return node, w, err
				},
				Action:      func(context.Context) { runs.Add(1); time.Sleep(time.Duration(takes.Load())) },
				UpdatesOnly: updatesOnly,
				Unavailable: func(error) { outages.Add(1) },
			}
			put("app/old", 1, time.Second)
			local.Stop()
			ctx, cancel := context.WithCancel(t.Context())
			done := make(chan error)
			go func() { done <- trigger.Run(ctx) }()
			expect("before the agent starts", 0)
			local.Start()
			expect("after the snapshot", map[bool]int64{false: 1}[updatesOnly])
			put("other", 1, 0)
			expect("another prefix", 0)
			put("app/a", 50, 10*time.Millisecond)
			expect("a burst", 1)
			put("app/a", 50, 100*time.Millisecond)
			expect("5 s of changes", 3)
			takes.Store(int64(5 * time.Second))
			put("app/a", 4, time.Second)
			expect("changes during a run", 2)

			local.Restart()
			expect("a restart without changes", 0)
			local.Crash()
			if _, err := writer.Delete(t.Context(), "app/old", nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Minute)
			local.Start()
			expect("a deletion during an outage", 1)
			if cancel(); !errors.Is(<-done, context.Canceled) || outages.Load() != 2 {
				t.Errorf("got %d reports of outages, want 2, and a cancellation", outages.Load())
			}
		})
	}
}

func TestRejectedWatchEndsTrigger(t *testing.T) {
	trigger := Trigger{Open: func(context.Context) (io.Closer, client.Watch, error) { return nil, nil, client.ErrDenied }}
	if err := trigger.Run(t.Context()); !errors.Is(err, client.ErrDenied) {
		t.Errorf("got %v", err)
	}
}
