package route_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/op"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/node/internal/route"
)

// operations returns the operations that have a row in the operation table.
func operations() (all []client.Operation) {
	for i := range 256 {
		if o := client.Operation(i); o.Spec().Name != "" {
			all = append(all, o)
		}
	}
	return all
}

// Every operation in the table reaches an implementation. The calls have few valid arguments,
// so any other error is acceptable.
func TestEveryOperationIsExecuted(t *testing.T) {
	t.Parallel()
	for _, o := range operations() {
		if o.Spec().Deadline == op.Stream {
			continue
		}
		t.Run(o.String(), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				n := cluster.Start(node.Config{Name: "n", Durability: node.DurabilityMemory}).Node
				if _, err := n.Keyspace(t.Context(), "ks"); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err := n.API().Call(ctx, &client.Call{Op: o, Keyspace: "ks", Key: "key", Strong: &client.StrongCall{Kind: client.CallStatus}})
				if errors.Is(err, errors.ErrUnsupported) || err != nil && strings.Contains(err.Error(), "this node does not know") {
					t.Errorf("the operation has no implementation: %v", err)
				}
			})
		})
	}
}

// Likewise, every kind in the table of strong calls reaches an implementation.
func TestEveryStrongKindIsExecuted(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		n := cluster.Form(nodetest.Shape{Servers: 1})[0].Node
		if err := n.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "ks", Mode: "strong", Voters: 1}); err != nil {
			t.Fatal(err)
		}
		for i := range 256 {
			kind := client.StrongCallKind(i)
			_, err := n.StrongCall(t.Context(), "ks", &client.StrongCall{Kind: kind, Name: "name"})
			executed := err == nil || !strings.Contains(err.Error(), "this node does not know")
			if listed := kind.Spec().Name != ""; executed != listed {
				t.Errorf("kind %d: has a row: %v, but has an implementation: %v (error: %v)", kind, listed, executed, err)
			}
		}
	})
}

// A forwarded read that carried no consistency tokens would silently lose causal order.
func TestEveryReadOfKeysCarriesTokens(t *testing.T) {
	for _, o := range operations() {
		if s := o.Spec(); s.Route != op.AtSyncedReplica || s.Effect != op.Read {
			continue
		}
		seen := client.Token("seen")
		if call, _ := route.WithTokens(&client.Call{Op: o}, "after", &seen); call.After() != "after" || call.Token() != seen {
			t.Errorf("%v: withTokens has no case for its request layout", o)
		}
	}
}

// A non-blocking Get is answered from a local replica without allocating, and is never forwarded.
func TestNonBlockingGet(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server := cluster.Start(node.Config{Name: "n", Keyspaces: []string{"local"}, Durability: node.DurabilityMemory}).Node.API()
		if _, err := server.Call(t.Context(), &client.Call{Op: client.OpPut, Keyspace: "local", Key: "key", Value: []byte("v")}); err != nil {
			t.Fatal(err)
		}
		for name, c := range map[string]*client.Call{
			"no replica":      {Op: client.OpGet, Keyspace: "remote", Key: "key"},
			"another member":  {Op: client.OpGet, Keyspace: "local", Key: "key", Member: "other"},
			"token requested": {Op: client.OpGet, Keyspace: "local", Key: "key", Get: &client.GetOptions{Token: new(client.Token)}},
		} {
			if _, err := server.Call(op.NonBlocking, c); err != op.ErrWouldBlock {
				t.Errorf("%s: got %v, want %v", name, err, op.ErrWouldBlock)
			}
		}
		get := &client.Call{Op: client.OpGet, Keyspace: "local", Key: "key"}
		synctest.Wait() // AllocsPerRun counts the allocations of all goroutines
		allocs := testing.AllocsPerRun(100, func() {
			if r, err := server.Call(op.NonBlocking, get); err != nil || string(r.Entry.Value) != "v" {
				t.Errorf("got %q, %v", r.Entry.Value, err)
			}
		})
		if allocs != 0 && !tier.Race {
			t.Errorf("%v allocations, want 0", allocs)
		}
	})
}
