package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/strong"
)

// A batch ignores the options of its Gets, so only plain linearizable Gets may join one.
func TestOnlyPlainGetsAreBatched(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server := c.Form(nodetest.Shape{Servers: 1})[0].Node.API()
		c.CreateStrong("s", 1)
		if _, err := server.Call(t.Context(), &client.Call{Op: client.OpPut, Keyspace: "s", Key: "k"}); err != nil {
			t.Fatal(err)
		}
		for options, want := range map[client.GetOptions]bool{
			{}: true, {Linearizable: true}: true,
			{Local: true}: false, {Local: true, Linearizable: true}: false, {Revision: 1}: false,
			{After: "token"}: false, {Token: new(client.Token)}: false, {Siblings: true}: false,
		} {
			reply, _ := server.Call(op.NonBlocking, &client.Call{Op: client.OpGet, Keyspace: "s", Key: "k", Get: &options})
			if _, got := reply.Document.(*strong.Space); got != want {
				t.Errorf("%+v: batched is %v, want %v", options, got, want)
			}
		}
	})
}

// Concurrent Gets on one connection are served in batches. At every server, they must see the
// latest write, and they must fail without a quorum.
func TestConcurrentGetsAreLinearizable(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("s", 3)
		var handles []client.Strong
		for _, m := range servers {
			h := openStrong(t, m.Client(nil), "s")
			handles = append(handles, h)
		}
		getAll := func(h client.Strong, want string, wantErr error) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			var wg sync.WaitGroup
			for range 32 {
				wg.Go(func() {
					if e, err := h.Get(ctx, "k", nil); string(e.Value) != want || !errors.Is(err, wantErr) {
						t.Errorf("got %q, %v, want %q, %v", e.Value, err, want, wantErr)
					}
				})
			}
			wg.Wait()
		}
		getAll(handles[0], "", client.ErrNotFound)
		for i := range 9 {
			value := fmt.Sprint(i)
			if _, err := handles[i%3].Put(t.Context(), "k", []byte(value), nil); err != nil {
				t.Fatal(err)
			}
			getAll(handles[i/3], value, nil)
		}
		servers[1].Crash()
		servers[2].Crash()
		getAll(handles[0], "", client.ErrNoQuorum)
	})
}
