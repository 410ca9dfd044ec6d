package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// lockKinds try once to acquire the lock with a name, as each kind of client does.
var lockKinds = map[string]func(ctx context.Context, n *node.Node, session client.SessionID, name string) (bool, error){
	"native": func(ctx context.Context, n *node.Node, session client.SessionID, name string) (bool, error) {
		r, err := n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallAcquire, Name: name, Session: session, Mode: client.Exclusive, Try: true})
		return r.Token != 0, err
	},
	"Consul": func(ctx context.Context, n *node.Node, session client.SessionID, name string) (bool, error) {
		steps := []program.Step{{Op: program.OpAcquire, Key: "consul/" + name, Session: uint64(session)}}
		r, err := n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}})
		return err == nil && r.Outcome.Results[0].Status == program.OK, err
	},
	"etcd": func(ctx context.Context, n *node.Node, session client.SessionID, name string) (bool, error) {
		key := fmt.Sprintf("etcd/%s/%x", name, uint64(session))
		txn := &client.Txn{
			Compares: []client.Compare{{Key: key, Target: client.TargetCreate, Relation: client.Equal}},
			Then:     []client.TxnOp{{Put: &client.TxnPut{Key: key, Session: session}}},
		}
		r, err := n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallTxn, Txn: txn})
		return r.Txn.Succeeded, err
	},
	"pool": func(ctx context.Context, n *node.Node, session client.SessionID, name string) (bool, error) {
		_, err := n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallDefinePool, Name: name, First: 1, Last: 1})
		if err == nil {
			_, err = n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallAllocate, Name: name, Session: session})
		}
		return err == nil, err
	},
}

func TestLocksOfRemovedKeyspaceStayReserved(t *testing.T) {
	const ttl = time.Minute
	for _, way := range []string{"restore", "recreate", "erase and recreate"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				ctx, all := t.Context(), cluster.Form(nodetest.Shape{Servers: 1, Agents: 1})
				n := all[1].Node
				check := func(name string, want bool) {
					t.Helper()
					session := must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: ttl.Milliseconds()})).Session
					for kind, try := range lockKinds {
						if got, err := try(within(t, time.Second), n, session, name); got != want {
							t.Errorf("the %s lock %s: got %t, %v; want %t", kind, name, got, err, want)
						}
					}
				}
				cluster.CreateStrong("ks", 1)
				check("held", true)
				removed := time.Now()
				if way == "erase and recreate" {
					must(n.EraseKeyspace(ctx, "ks"))
				} else {
					mustRemove(t, n, "ks")
				}
				if way == "restore" {
					must(n.RestoreKeyspace(ctx, "ks", nil))
				} else {
					cluster.CreateStrong("ks", 1)
				}
				check("held", false)
				check("free", true)
				held := must(openStrong(t, n, "ks").Lock(ctx, "held", nil))
				if waited := time.Since(removed); waited < ttl || waited > ttl+5*time.Second {
					t.Errorf("the lock was granted after %v", waited)
				}
				if err := held.Unlock(ctx); err != nil {
					t.Fatal(err)
				}
				check("held", true)
			})
		})
	}
}
