package spacetest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/strong"
)

func programOf(steps ...program.Step) *client.StrongCall {
	return &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}}
}

func open(t *testing.T, m *nodetest.Machine) client.Strong {
	t.Helper()
	ks, err := m.Node.Strong(t.Context(), space)
	if err != nil {
		t.Fatal(err)
	}
	return ks
}

func putWithTTL(t *testing.T, ks client.Keyspace, key string, ttl time.Duration) {
	t.Helper()
	if _, err := ks.Put(t.Context(), key, []byte("1"), &client.PutOptions{TTL: ttl}); err != nil {
		t.Fatal(err)
	}
}

// remaining returns the remaining TTL of a key, or -1 if the key does not exist.
func remaining(t *testing.T, m *nodetest.Machine, key string) (ttl time.Duration) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		r, err := m.Node.StrongCall(t.Context(), space, programOf(program.Step{Op: program.OpGet, Key: key}))
		if ttl = -1; err == nil && len(r.Outcome.Results[0].Entries) > 0 {
			ttl = time.Duration(r.Outcome.Results[0].Entries[0].Expires-r.Outcome.Now) * time.Millisecond
		}
		return err
	})
	return ttl
}

// leaderOf returns the keyspace's leader, and the other servers.
func leaderOf(t *testing.T, servers []*nodetest.Machine) (leader *nodetest.Machine, others []*nodetest.Machine) {
	t.Helper()
	nodetest.Await(t, "a leader", func() bool {
		info, _ := servers[0].Node.StrongInfo(t.Context(), space)
		i := slices.IndexFunc(servers, func(m *nodetest.Machine) bool { return m.Name() == info.Leader })
		if i >= 0 {
			leader, others = servers[i], slices.Delete(slices.Clone(servers), i, i+1)
		}
		return i >= 0
	})
	return leader, others
}

// A key is visible at every node until its deadline, and at none a millisecond later. That
// holds although the leader's periodic deletion, which has just run, is still pausing.
func TestKeyIsInvisibleAtItsDeadline(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong(space, 3)
		for _, m := range machines {
			ks := open(t, m)
			w, err := ks.Watch(t.Context(), "key", &client.WatchOptions{UpdatesOnly: true})
			if err != nil {
				t.Fatal(err)
			}
			putWithTTL(t, ks, "earlier", 250*time.Millisecond)
			putWithTTL(t, ks, "key", 255*time.Millisecond)
			if _, err := m.Node.StrongCall(t.Context(), space, programOf(program.Step{Op: program.OpAdd, Key: "key", N: 1})); err != nil {
				t.Fatal(err)
			}
			time.Sleep(remaining(t, m, "key") - time.Millisecond) // a request takes a fraction of a millisecond
			if e, err := ks.Get(t.Context(), "key", nil); err != nil || string(e.Value) != "2" || e.Ephemeral || time.Until(e.Expires).Abs() > 50*time.Millisecond {
				t.Fatalf("at %s, at the deadline %v: %+v, %v", m.Name(), time.Now(), e, err)
			}
			time.Sleep(2 * time.Millisecond)
			if e, err := ks.Get(t.Context(), "key", nil); !errors.Is(err, client.ErrNotFound) {
				t.Fatalf("at %s, after the deadline: %+v, %v", m.Name(), e, err)
			}
			putWithTTL(t, ks, "key", time.Second) // expires without any further request
			for expiries := 0; expiries < 2; {
				ev, err := w.Next(t.Context())
				if err != nil || ev.Type == client.EventDelete && ev.Reason != client.ReasonExpired || ev.Type == client.EventPut && ev.Entry.Expires.IsZero() {
					t.Fatalf("at %s: got event %+v, %v", m.Name(), ev, err)
				}
				if ev.Type == client.EventDelete {
					expiries++
				}
			}
			w.Close()
		}
	})
}

// Wrong wall clocks, a new leader and a restarted follower neither shorten a TTL nor start it
// again. The time for which all servers are down counts.
func TestTTLSurvivesFailures(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		servers := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong(space, 3)
		const ttl = 10 * time.Minute
		deadline := time.Now().Add(ttl)
		putWithTTL(t, open(t, servers[0]), "key", ttl)
		check := func(when string, m *nodetest.Machine) {
			t.Helper()
			if late := remaining(t, m, "key") - time.Until(deadline); late < -time.Millisecond || late > time.Second {
				t.Fatalf("%s: the key expires %v after its deadline", when, late)
			}
		}
		skew := func(d time.Duration) {
			for _, m := range servers {
				m.SkewClock(d)
			}
		}
		leader, others := leaderOf(t, servers)
		for _, m := range others {
			m.Restart()
			nodetest.AwaitReady(t, servers...)
		}
		nodetest.Settle(12 * time.Second)
		for _, d := range []time.Duration{-time.Hour, time.Hour} {
			skew(d)
			check("after a step of the wall clock", leader)
		}
		skew(0)
		leader, others = leaderOf(t, servers)
		leader.Crash()
		skew(time.Hour)
		check("at a new leader whose wall clock is ahead", others[0])

		skew(0)
		putWithTTL(t, open(t, others[0]), "short", 5*time.Second)
		for _, m := range others {
			m.Crash()
		}
		time.Sleep(time.Minute)
		for _, m := range servers {
			m.Start()
		}
		if left := remaining(t, leader, "short"); left >= 0 {
			t.Errorf("a key that expired during the outage has %v left", left)
		}
		check("after a restart of all servers", leader)
	})
}

// Increments of one key at all nodes are counted exactly, although the leader crashes.
func TestIncrementsAreAppliedOnce(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong(space, 3)
		leader, others := leaderOf(t, machines[:3])
		c.Net.SetDelay(testnet.Route{}, 5*time.Millisecond)
		const clients, each = 12, 10
		sums := make([]int64, clients*each)
		var work sync.WaitGroup
		for i := range clients {
			m := append(others, machines[3])[i%3]
			work.Go(func() {
				for j := range each {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					r, err := m.Node.StrongCall(ctx, space, programOf(program.Step{Op: program.OpAdd, Key: "n", N: 1}))
					if cancel(); err != nil {
						t.Errorf("at %s: %v", m.Name(), err)
						return
					}
					sums[i*each+j] = r.Outcome.Results[0].N
				}
			})
		}
		time.Sleep(137 * time.Millisecond)
		leader.Crash()
		work.Wait()
		slices.Sort(sums)
		for i, sum := range sums {
			if sum != int64(i+1) {
				t.Fatalf("the increments returned %v", sums)
			}
		}
	})
}

// A read-only replica holds long keys and expiry times, also after a restart without servers.
func TestMirrorOfLongAndExpiringKeys(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		c.CreateStrong(space, 1)
		agent, long := machines[1], strings.Repeat("k", client.MaxStrongKey)
		putWithTTL(t, open(t, agent), "short", time.Second)
		if _, err := open(t, agent).Txn(t.Context(), &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: long, TTL: 1000 * time.Hour}}}}); err != nil {
			t.Fatal(err)
		}
		mirrored := func() bool {
			var all []client.Entry
			for e, err := range open(t, agent).List(t.Context(), "", &client.ListOptions{Local: true}) {
				if err != nil {
					return false
				}
				all = append(all, e)
			}
			return len(all) == 1 && all[0].Key == long && time.Until(all[0].Expires).Round(time.Hour) == 1000*time.Hour
		}
		nodetest.Settle(5 * time.Second)
		machines[0].Stop()
		nodetest.Await(t, "the long key alone", mirrored)
		agent.Restart()
		nodetest.Await(t, "the long key after a restart", mirrored)
	})
}

// Until all members have been upgraded, a TTL works through a lease, and nothing new reaches the
// log.
func TestNewFeaturesWaitForAllMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, ctx := strongtest.Open(t, space), t.Context()
		txn := func(op client.TxnOp) *client.StrongCall {
			return &client.StrongCall{Kind: client.CallTxn, Txn: &client.Txn{Then: []client.TxnOp{put("other", ""), {Txn: &client.Txn{Else: []client.TxnOp{op}}}}}}
		}
		calls := map[string]*client.StrongCall{
			"read":       programOf(program.Step{Op: program.OpGet, Key: "k"}),
			"write":      programOf(program.Step{Op: program.OpSet, Key: "k"}),
			"long lease": {Kind: client.CallGrant, TTL: client.MaxLeaseTTL.Milliseconds()},
			"options":    {Kind: client.CallGrant, TTL: 1000, Spec: client.SessionSpec{Release: true}},
			"ttl":        txn(client.TxnOp{Put: &client.TxnPut{Key: "k", TTL: time.Second}}),
			"long key":   txn(put(strings.Repeat("k", client.MaxKey+1), "")),
			"order":      txn(client.TxnOp{Get: &client.TxnGet{Key: "k", Order: client.TxnOrder{Descending: true}}}),
		}
		const old = strong.ProgramProtocol - 1
		k.SetLevel(old)
		for name, c := range calls {
			_, err := k.Call(ctx, c)
			if forwarding := strong.CheckProtocol(c, func(...string) int { return old }); !errors.Is(err, client.ErrNotUpgraded) || !errors.Is(forwarding, client.ErrNotUpgraded) {
				t.Errorf("%s: got %v at a server, and %v at another node", name, err, forwarding)
			}
		}
		if _, err := k.Put(ctx, "k", nil, &client.PutOptions{TTL: time.Millisecond}); !errors.Is(err, client.ErrNotUpgraded) {
			t.Errorf("short TTL: %v", err)
		}
		putWithTTL(t, k, "leased", time.Minute)
		if st := k.State().Status(); st.Level != 0 || st.Sessions != 1 || st.Keys != 1 {
			t.Fatalf("got %+v", st)
		}

		k.SetLevel(strong.ProgramProtocol)
		for name, c := range calls {
			if _, err := k.Call(ctx, c); err != nil {
				t.Errorf("%s after the upgrade: %v", name, err)
			}
		}
		time.Sleep(time.Minute + time.Second)
		if _, err := k.Get(ctx, "leased", nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("the key from before the upgrade did not expire: %v", err)
		}
		sessions := call(t, k, client.StrongCall{Kind: client.CallSessions}).Sessions
		if len(sessions) != 1 {
			t.Fatalf("got sessions %v, want only the long one", sessions)
		}
		if r := call(t, k, client.StrongCall{Kind: client.CallSession, Session: sessions[0]}); r.TTL-r.Left != 61_000 {
			t.Errorf("the long session has %d of %d ms left", r.Left, r.TTL)
		}
	})
}

// More keys than one command may delete expire at once. The next read and write see none.
func TestMassExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := strongtest.Open(t, space)
		steps := make([]program.Step, 10_000)
		for i := range steps {
			steps[i] = program.Step{Op: program.OpSet, Key: client.SessionID(i).String(), Expiry: program.Expiry{Kind: program.After, Millis: 5}}
		}
		count := program.Step{Op: program.OpCount, End: "\x00"}
		for _, next := range []*client.StrongCall{programOf(count), programOf(count, program.Step{Op: program.OpDelete, Key: "x"})} {
			call(t, k, *programOf(steps...))
			time.Sleep(6 * time.Millisecond)
			if n := call(t, k, *next).Outcome.Results[0].N; n != 0 {
				t.Errorf("%d expired keys are visible", n)
			}
		}
	})
}

func TestExpireAndPersist(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		c.CreateStrong(space, 1)
		for _, m := range machines {
			ctx := t.Context()
			ks, err := m.Client(nil).Keyspace(ctx, space)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := client.Expire(ctx, ks, "missing", time.Second); !errors.Is(err, client.ErrNotFound) {
				t.Errorf("at %s, a missing key: %v", m.Name(), err)
			}
			putWithTTL(t, ks, "kept", time.Second)
			putWithTTL(t, ks, "shortened", time.Hour)
			_, errPersist := client.Persist(ctx, ks, "kept")
			_, errExpire := client.Expire(ctx, ks, "shortened", time.Second)
			time.Sleep(2 * time.Second)
			if e, err := ks.Get(ctx, "kept", nil); errors.Join(errPersist, errExpire, err) != nil || !e.Expires.IsZero() || remaining(t, m, "shortened") >= 0 {
				t.Errorf("at %s: got %+v, %v", m.Name(), e, errors.Join(errPersist, errExpire, err))
			}
			if _, err := client.Increment(ctx, ks, "kept", 1); !errors.Is(err, client.ErrNeedsEventual) {
				t.Errorf("at %s, another update: %v", m.Name(), err)
			}
		}
	})
}
