package group_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
)

// newDeposedCluster starts a cluster in which node a believes that it is the leader,
// although b has been elected and has committed x=2. The responses to an earlier
// heartbeat from a are held back until release is called.
func newDeposedCluster(t *testing.T, coalesced bool) (a, b *node, release func()) {
	t.Helper()
	// The long timeout keeps A from stepping down while it receives no responses.
	c := startCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Election = 20 * time.Second }, coalesced)
	a = c.put("g", "x=1")
	c.waitConverged("g")
	mustReadIndex(t, a.groups["g"]) // commits the term's barrier
	synctest.Wait()                 // both followers have acknowledged all entries
	others := c.without(a)
	b = others[0]
	for _, o := range others {
		c.network.Cut(o.id, a.id) // A receives no vote requests
		c.network.Block(replies(o, a))
	}
	group.VerifyLeader(a.groups["g"]) // sends heartbeats whose responses are held back
	synctest.Wait()
	group.TransferTo(a.groups["g"], group.Server{ID: b.id, Addr: b.id})
	c.leader("g", others...)
	c.put("g", "x=2", others...)
	if s, err := a.groups["g"].Status(); err != nil || s.State != "Leader" {
		t.Fatalf("invalid test setup: A is %v, %v, want Leader", s.State, err)
	}
	return a, b, func() {
		for _, o := range others {
			c.network.Unblock(replies(o, a))
		}
	}
}

// A leader that does not know that it was deposed serves no reads.
func TestNoStaleRead(t *testing.T) {
	for _, coalesced := range []bool{false, true} {
		t.Run(fmt.Sprint("coalesced ", coalesced), func(t *testing.T) { testNoStaleRead(t, coalesced) })
	}
}

func testNoStaleRead(t *testing.T, coalesced bool) {
	synctest.Test(t, func(t *testing.T) {
		a, b, release := newDeposedCluster(t, coalesced)
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := a.groups["g"].ReadIndex(background); !errors.Is(err, group.ErrNotLeader) {
				t.Errorf("got x=%s, %v, want ErrNotLeader", a.fsms["g"].get("x"), err)
			}
		})
		synctest.Wait()
		release()
		wg.Wait()
		if _, err := b.groups["g"].ReadIndex(background); err != nil || b.fsms["g"].get("x") != "2" {
			t.Errorf("at the new leader: got x=%s, %v, want 2", b.fsms["g"].get("x"), err)
		}
	})
}

// In the scenario of TestNoStaleRead, raft.VerifyLeader succeeds and allows a stale
// read, which is why ReadIndex does not use it. If this test fails, a newer
// hashicorp/raft may have fixed the bug.
func TestVerifyLeaderIsNotEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, release := newDeposedCluster(t, false)
		verified := group.VerifyLeader(a.groups["g"])
		synctest.Wait()
		release()
		if err := verified.Error(); err != nil {
			t.Fatalf("VerifyLeader: %v", err)
		}
		if got := a.fsms["g"].get("x"); got != "1" {
			t.Fatalf("the deposed leader has x=%q, want the stale value 1", got)
		}
	})
}

// Reads are never stale, however messages are delayed while leadership changes. Readers
// and a writer run against all nodes, and each read must see every write that was
// acknowledged before it started.
func TestReadsUnderFaults(t *testing.T) {
	for seed := range 4 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				coalesced := seed%2 == 1
				c := startCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Election = 200 * time.Millisecond }, coalesced)
				c.put("g", "x=0")
				c.waitConverged("g")
				ctx, cancel := context.WithCancel(background)
				defer cancel()
				var mu sync.Mutex // protects acked
				acked, served := 0, 0
				var wg sync.WaitGroup
				for _, n := range c.nodes {
					g, fsm := n.groups["g"], n.fsms["g"]
					wg.Go(func() {
						for ctx.Err() == nil {
							mu.Lock()
							least := acked
							mu.Unlock()
							if _, err := g.ReadIndex(ctx); err == nil {
								var got int
								_, _ = fmt.Sscan(fsm.get("x"), &got)
								mu.Lock()
								served++
								mu.Unlock()
								if got < least {
									t.Errorf("read %d, but %d was already acknowledged", got, least)
								}
							}
							time.Sleep(time.Duration(4+seed) * time.Millisecond)
						}
					})
				}
				wg.Go(func() { // a single writer stores increasing numbers on whichever node leads
					for next := 1; ctx.Err() == nil; next++ {
						for _, n := range c.nodes {
							attempt, stop := context.WithTimeout(ctx, 300*time.Millisecond)
							_, err := n.groups["g"].Propose(attempt, fmt.Appendf(nil, "x=%d", next))
							stop()
							if err == nil {
								mu.Lock()
								acked = next
								mu.Unlock()
							}
							if !errors.Is(err, group.ErrNotApplied) {
								break // applied or unknown: move on to the next number
							}
						}
						time.Sleep(4 * time.Millisecond)
					}
				})
				for i := range 8 {
					n := c.nodes[(i+seed)%3]
					for _, o := range c.without(n) {
						for _, reply := range []bool{false, true} {
							f := requests(n, o)
							if reply {
								f = replies(o, n)
							}
							c.network.Block(f)
							time.AfterFunc(time.Duration(50+97*i+13*seed)*time.Millisecond, func() { c.network.Unblock(f) })
						}
						if i%2 == 0 {
							f := requests(o, n)
							if i%4 == 0 {
								f = replies(n, o)
							}
							c.network.Block(f)
							time.AfterFunc(time.Duration(30+61*i)*time.Millisecond, func() { c.network.Unblock(f) })
						}
					}
					if g := n.groups["g"]; i%3 == 0 {
						group.TransferTo(g, group.Server{ID: c.without(n)[0].id, Addr: c.without(n)[0].id})
					}
					time.Sleep(400 * time.Millisecond)
				}
				time.Sleep(time.Second)
				cancel()
				wg.Wait()
				if served < 100 || acked < 100 {
					t.Errorf("too little progress for a meaningful test: %d reads served, %d writes acknowledged", served, acked)
				}
				t.Logf("%d reads served, %d writes acknowledged", served, acked)
			})
		})
	}
}

// Concurrent reads share a round, and wait for entries that are committed but not yet
// applied.
func TestReadsShareARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		n := c.put("g", "x=1")
		c.waitConverged("g")
		g, fsm := n.groups["g"], n.fsms["g"]
		mustReadIndex(t, g) // commits the term's barrier
		block := make(chan struct{})
		fsm.mu.Lock()
		fsm.block = block
		fsm.mu.Unlock()
		var wg sync.WaitGroup
		wg.Go(func() {
			if _, err := g.Propose(background, []byte("x=2")); err != nil {
				t.Error(err)
			}
		})
		before := mustStatus(t, g)
		await(t, "the command to be committed", func() bool {
			s, err := g.Status()
			return err == nil && s.Commit > before.Commit
		})
		for range 50 {
			wg.Go(func() {
				if _, err := g.ReadIndex(background); err != nil || fsm.get("x") != "2" {
					t.Errorf("got x=%s, %v, want 2", fsm.get("x"), err)
				}
			})
			synctest.Wait() // the first read gets a round of its own
		}
		close(block)
		wg.Wait()
		after := mustStatus(t, g)
		if rounds := after.Confirms - before.Confirms; rounds != 2 {
			t.Errorf("got %d rounds for 50 reads, want 2", rounds)
		}
	})
}

// A slowLog simulates hung disks. While its gate is on, the first append in the cluster
// succeeds and all later ones block.
type slowLog struct {
	logstore.Log
	gate *gate
}

type gate struct {
	on    atomic.Bool
	count atomic.Int32
	open  chan struct{}
}

func (l slowLog) StoreLogs(logs []*raft.Log) error {
	if l.gate.on.Load() && l.gate.count.Add(1) > 1 {
		<-l.gate.open
	}
	return l.Log.StoreLogs(logs)
}

// A new leader does not know what its predecessor committed, so it serves no reads
// until an entry of its own term is committed.
func TestNewLeaderServesNoStaleRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &gate{open: make(chan struct{})}
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Log = slowLog{cfg.Log, slow} })
		old := c.put("g", "x=1")
		c.waitConverged("g")
		synctest.Wait()
		c.put("g", "x=2")
		c.isolate(old) // before the followers learn of the commit
		slow.on.Store(true)
		others := c.without(old)
		leader := c.leader("g", others...)
		if got := leader.fsms["g"].get("x"); got != "1" {
			t.Fatalf("invalid test setup: the new leader already has x=%s", got)
		}
		if _, err := leader.groups["g"].ReadIndex(background); !errors.Is(err, group.ErrNotLeader) {
			t.Errorf("got x=%s, %v, want ErrNotLeader", leader.fsms["g"].get("x"), err)
		}
		slow.on.Store(false)
		close(slow.open)
		await(t, "a read", func() bool {
			leader = c.leader("g", others...)
			_, err := leader.groups["g"].ReadIndex(background)
			return err == nil
		})
		if got := leader.fsms["g"].get("x"); got != "2" {
			t.Errorf("got x=%s, want 2", got)
		}
		c.heal(old)
	})
}

// Probes to an unresponsive voter do not accumulate goroutines while the other voter is
// slow.
func TestProbesDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		leader := c.put("g", "x=1")
		c.waitConverged("g")
		others := c.without(leader)
		c.network.SetDelay(replies(others[0], leader), 10*time.Millisecond)
		silent := replies(others[1], leader)
		c.network.Block(silent)
		defer c.network.Unblock(silent)
		synctest.Wait()
		before := runtime.NumGoroutine()
		for reads := range 50 {
			mustReadIndex(t, leader.groups["g"])
			synctest.Wait()
			if more := runtime.NumGoroutine() - before; more > 20 {
				t.Fatalf("%d goroutines more after %d reads", more, reads)
			}
		}
	})
}
