package node_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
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
				nodetest.Settle(2 * time.Second) // the session of a reserved block lasts whole seconds
				check("held", true)
			})
		})
	}
}

func TestReservationsEndAfterClockCorrection(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const ttl = time.Minute
		ctx, m := t.Context(), cluster.Form(nodetest.Shape{Servers: 1})[0]
		check := func(when string, want bool) {
			t.Helper()
			session := must(m.Node.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: ttl.Milliseconds()})).Session
			for kind, try := range lockKinds {
				if got, err := try(within(t, time.Second), m.Node, session, "held"); got != want {
					t.Errorf("the %s lock %s: got %t, %v; want %t", kind, when, got, err, want)
				}
			}
		}
		cluster.CreateStrong("ks", 1)
		m.SkewClock(2 * time.Hour)
		check("before the removal", true)
		mustRemove(t, m.Node, "ks")
		nodetest.Settle(time.Second)
		m.SkewClock(0)
		cluster.CreateStrong("ks", 1)
		check("after the correction", false)
		nodetest.Settle(ttl - 10*time.Second)
		check("within the TTL", false)
		nodetest.Settle(15 * time.Second)
		check("after the TTL", true)
	})
}

// The only voter removes the keyspace while its clock is behind, which is then corrected.
func TestRemovalBySlowClockLastsItsFullTime(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const ttl, period = time.Minute, 5 * time.Minute
		ctx, m := t.Context(), cluster.Form(nodetest.Shape{Servers: 1, Agents: 2})[0]
		check := func(when string, wantLock, wantRestorable bool) {
			t.Helper()
			session := must(m.Node.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: ttl.Milliseconds()})).Session
			for kind, try := range lockKinds {
				if got, err := try(within(t, time.Second), m.Node, session, "held"); got != wantLock {
					t.Errorf("the %s lock %s: got %t, %v; want %t", kind, when, got, err, wantLock)
				}
			}
			if removals := must(m.Node.RemovedKeyspaces(ctx, "ks")); (len(removals) > 0) != wantRestorable {
				t.Errorf("%s, the removals are %+v", when, removals)
			}
		}
		cluster.CreateStrong("ks", 1)
		must(m.Node.ChangeSettings(ctx, "ks", client.SettingsChange{History: new(period.String())}))
		m.SkewClock(-10 * time.Minute)
		nodetest.Settle(time.Minute)
		check("before the removal", true, false)
		mustRemove(t, m.Node, "ks")
		nodetest.Settle(time.Second)
		m.SkewClock(0)
		cluster.CreateStrong("ks", 1)
		nodetest.Settle(ttl - 15*time.Second)
		check("within the TTL", false, true)
		nodetest.Settle(period - ttl)
		check("within the history period", true, true)
		nodetest.Settle(2 * ttl)
		check("after the history period", true, false)
	})
}

func TestEveryRemovalReservesEarly(t *testing.T) {
	for _, way := range []string{"remove", "erase"} {
		for i := range 2 { // only one of the servers is a voter
			t.Run(fmt.Sprint(way, " at server ", i), func(t *testing.T) {
				t.Parallel()
				nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
					ctx, all := t.Context(), cluster.Form(nodetest.Shape{Servers: 3})
					if err := all[0].Node.CreateKeyspace(ctx, client.KeyspaceSpec{Name: "ks", Mode: client.StrongMode, Voters: 1, OwnLog: true}); err != nil {
						t.Fatal(err)
					}
					must(openStrong(t, all[0].Node, "ks").Lock(ctx, "held", nil))
					voter := must(all[0].Node.StrongInfo(ctx, "ks")).Leader
					at := all[(slices.IndexFunc(all, func(m *nodetest.Machine) bool { return m.Name() == voter })+i)%len(all)].Node
					nodetest.Settle(time.Second)
					if way == "erase" {
						must(at.EraseKeyspace(ctx, "ks"))
					} else {
						mustRemove(t, at, "ks")
					}
					nodetest.Settle(time.Second)
					if !node.KnowsReservations(ctx, at, "ks/strong/1", "before") {
						t.Error("nothing was reserved before the removal")
					}
				})
			})
		}
	}
}

func TestReturningVoterReservesNothing(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, all := t.Context(), cluster.Form(nodetest.Shape{Servers: 3})
		n := all[0].Node
		cluster.CreateStrong("ks", 3)
		must(n.ChangeSettings(ctx, "ks", client.SettingsChange{History: new("1m")}))
		try := func() (bool, error) {
			session := must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: time.Minute.Milliseconds()})).Session
			return lockKinds["native"](ctx, n, session, "held")
		}
		must(try())
		nodetest.Settle(time.Second)
		all[2].Stop()
		nodetest.Settle(5 * time.Second)
		mustRemove(t, n, "ks")
		nodetest.Settle(2 * time.Minute)
		all[2].Start()
		nodetest.Settle(20 * time.Second)
		cluster.CreateStrong("ks", 3)
		if got, err := try(); !got {
			t.Errorf("the lock of a session that expired long ago is reserved: %v", err)
		}
	})
}

func TestOnlyHeldBlocksStayReserved(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, n := t.Context(), cluster.Form(nodetest.Shape{Servers: 1})[0].Node
		create := func() {
			cluster.CreateStrong("ks", 1)
			must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallDefinePool, Name: "ids", First: 1, Last: 9}))
		}
		allocate := func(session client.SessionID, want uint64) {
			t.Helper()
			if r, err := n.StrongCall(within(t, time.Second), "ks", &client.StrongCall{Kind: client.CallAllocate, Name: "ids", Session: session}); r.First != want {
				t.Errorf("got the block %d, %v; want %d", r.First, err, want)
			}
		}
		create()
		allocate(0, 1)
		for i, ttl := range []time.Duration{time.Minute, time.Hour} {
			allocate(must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: ttl.Milliseconds()})).Session, uint64(2+i))
		}
		mustRemove(t, n, "ks")
		create()
		allocate(0, 1)
		allocate(0, 4)
		nodetest.Settle(65 * time.Second)
		allocate(0, 2)
		allocate(0, 5)
		must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallRelease, Name: "ids"}))
		allocate(0, 3)
	})
}

func TestReleaseOfReservationNeedsPermissionAndWakesWaiter(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx, n := t.Context(), cluster.Form(nodetest.Shape{Servers: 1})[0].Node
		cluster.CreateStrong("ks", 1)
		session := must(n.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallGrant, TTL: time.Hour.Milliseconds()})).Session
		must(lockKinds["native"](ctx, n, session, "held"))
		mustRemove(t, n, "ks")
		cluster.CreateStrong("ks", 1)
		release := client.StrongCall{Kind: client.CallRelease, Name: "held", Client: "web"}
		if _, err := n.StrongCall(ctx, "ks", &release); !errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v, want a denial", err)
		}
		release.Any = true
		began := time.Now()
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() {
			time.Sleep(time.Second)
			must(n.StrongCall(ctx, "ks", &release))
		})
		must(openStrong(t, n, "ks").Lock(within(t, 4*time.Second), "held", nil))
		if waited := time.Since(began); waited < time.Second {
			t.Errorf("the lock was granted after %v, before its release", waited)
		}
	})
}

// withReservedBlock runs test when the block 1 of the pool ks/ids is reserved.
func withReservedBlock(t *testing.T, test func(t *testing.T, m *nodetest.Machine, call func(client.StrongCall) client.StrongReply)) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		m := cluster.Form(nodetest.Shape{Servers: 1})[0]
		call := func(c client.StrongCall) client.StrongReply {
			r, err := m.Node.StrongCall(t.Context(), "ks", &c)
			if err != nil {
				t.Error(err)
			}
			return r
		}
		create := func() {
			cluster.CreateStrong("ks", 1)
			call(client.StrongCall{Kind: client.CallDefinePool, Name: "ids", First: 1, Last: 99})
		}
		create()
		session := call(client.StrongCall{Kind: client.CallGrant, TTL: time.Hour.Milliseconds()}).Session
		call(client.StrongCall{Kind: client.CallAllocate, Name: "ids", Session: session})
		mustRemove(t, m.Node, "ks")
		create()
		test(t, m, call)
	})
}

func TestConcurrentCallsOccupyReservedBlockOnce(t *testing.T) {
	withReservedBlock(t, func(t *testing.T, m *nodetest.Machine, call func(client.StrongCall) client.StrongReply) {
		m.Disk.SetDelay(10 * time.Millisecond)
		var callers sync.WaitGroup
		for range 10 {
			callers.Go(func() {
				if call(client.StrongCall{Kind: client.CallAllocate, Name: "ids"}).First == 1 {
					t.Error("got the reserved block")
				}
			})
		}
		callers.Wait()
		if sessions := call(client.StrongCall{Kind: client.CallSessions}).Sessions; len(sessions) != 1 {
			t.Errorf("%d sessions were granted for one block", len(sessions))
		}
	})
}

func TestInterruptedReleaseOfReservedBlocksCanBeRepeated(t *testing.T) {
	withReservedBlock(t, func(t *testing.T, m *nodetest.Machine, call func(client.StrongCall) client.StrongReply) {
		call(client.StrongCall{Kind: client.CallAllocate, Name: "ids"})
		if err := node.BeginRelease(m.Node, "ks", "ids"); err != nil {
			t.Fatal(err)
		}
		if holders := call(client.StrongCall{Kind: client.CallLockInfo, Name: "ids"}).Holders; len(holders) != 1 {
			t.Errorf("got the holders %v, want the reservation", holders)
		}
		call(client.StrongCall{Kind: client.CallRelease, Name: "ids"})
		if first := call(client.StrongCall{Kind: client.CallAllocate, Name: "ids"}).First; first != 1 {
			t.Errorf("got the block %d, want 1", first)
		}
	})
}
