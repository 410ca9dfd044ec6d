package group_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

var background = context.Background()

// Three groups on three nodes share listeners and log stores, but are otherwise
// independent.
func TestProposals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := []string{"a", "b", "system"}
		c := newCluster(t, 3, names, nil)
		for _, name := range names {
			g := c.leader(name).groups[name]
			var wg sync.WaitGroup
			for i := range 20 {
				wg.Go(func() {
					if got, err := g.Propose(background, fmt.Appendf(nil, "%s%02d=1", name, i)); err != nil || got != "" {
						t.Errorf("got %v, %v", got, err)
					}
				})
			}
			wg.Wait()
			if got, err := g.Propose(background, fmt.Appendf(nil, "%s00=2", name)); err != nil || got != "1" {
				t.Errorf("got %v, %v, want the result of the state machine", got, err)
			}
			if state := c.waitConverged(name); !strings.HasSuffix(state, " 21") || strings.Count(state, name) != 20 {
				t.Errorf("group %q has %q", name, state)
			}
			for _, n := range c.nodes {
				if n.groups[name] == g {
					continue
				}
				var e *group.NotLeaderError
				_, err := n.groups[name].Propose(background, []byte("x=1"))
				if !errors.As(err, &e) || !errors.Is(err, group.ErrNotLeader) || !errors.Is(err, group.ErrNotApplied) || e.Leader.ID == "" {
					t.Errorf("proposal on a follower: got %v, want a NotLeaderError that names the leader", err)
				}
				if _, err := n.groups[name].ReadIndex(background); !errors.Is(err, group.ErrNotLeader) {
					t.Errorf("read at a follower: got %v, want ErrNotLeader", err)
				}
			}
		}
	})
}

// A dead leader is replaced quickly and no acknowledged write is lost, with and without
// coalesced heartbeats.
func TestLeaderKilled(t *testing.T) {
	for _, coalesced := range []bool{false, true} {
		t.Run(fmt.Sprint("coalesced ", coalesced), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, []string{"g"}, nil, coalesced)
				var took []time.Duration
				for i := range 20 {
					old := c.put("g", fmt.Sprintf("k%02d=%d", i, i))
					others := c.without(old)
					start := time.Now()
					c.isolate(old) // isolate first, because stopping the node can take as long as an RPC
					c.put("g", fmt.Sprintf("k%02d=after", i), others...)
					took = append(took, time.Since(start))
					c.kill(old)
					c.heal(old)
					c.start(old)
					c.waitConverged("g")
				}
				if state := c.waitConverged("g"); strings.Count(state, "after") != 20 || !strings.HasSuffix(state, " 40") {
					t.Errorf("got %q", state)
				}
				slices.Sort(took)
				if median, most := took[len(took)/2], took[len(took)-1]; median > 1300*time.Millisecond || most > 3*time.Second {
					t.Errorf("failover: median %v, at most %v", median, most)
				}
				t.Logf("failover times (virtual): %v", took)
			})
		})
	}
}

// Without a quorum, no write is acknowledged, and callers get a typed error before
// their deadline. An entry that the old leader accepted is either discarded or applied
// once by all replicas.
func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, nil)
		old := c.put("g", "before=1")
		c.waitConverged("g")
		c.isolate(old)
		start := time.Now()
		ctx, cancel := context.WithTimeout(background, 5*time.Second)
		defer cancel()
		for i := range 5 {
			_, err := old.groups["g"].Propose(ctx, fmt.Appendf(nil, "lost%d=1", i))
			// Only the first proposal was appended before leadership was lost.
			if errors.Is(err, group.ErrUnknownOutcome) != (i == 0) || errors.Is(err, group.ErrNotApplied) != (i > 0) {
				t.Errorf("proposal %d: got %v, want ErrUnknownOutcome for the first and else ErrNotApplied", i, err)
			}
			if _, err := old.groups["g"].ReadIndex(ctx); !errors.Is(err, group.ErrNotLeader) {
				t.Errorf("read %d: got %v, want ErrNotLeader", i, err)
			}
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("the errors took %v", took)
		}
		c.put("g", "after=1", c.without(old)...)
		c.heal(old)
		if state := c.waitConverged("g"); state != "after=1 before=1 2" {
			t.Errorf("got %q", state)
		}
	})
}

// If the caller's deadline passes while a proposal is in flight, the outcome is
// unknown.
func TestDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Election = 10 * time.Second })
		n := c.put("g", "a=1")
		for _, o := range c.without(n) {
			c.network.Block(requests(n, o))
		}
		ctx, cancel := context.WithTimeout(background, 100*time.Millisecond)
		defer cancel()
		if _, err := n.groups["g"].Propose(ctx, []byte("a=2")); !errors.Is(err, group.ErrUnknownOutcome) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want ErrUnknownOutcome and context.DeadlineExceeded", err)
		}
		if _, err := n.groups["g"].Propose(ctx, []byte("a=3")); !errors.Is(err, group.ErrNotApplied) {
			t.Errorf("after the deadline: got %v, want ErrNotApplied", err)
		}
		for _, o := range c.without(n) {
			c.network.Unblock(requests(n, o))
		}
		await(t, "the timed-out command to be applied", func() bool { return n.fsms["g"].get("a") == "2" })
		c.waitConverged("g")
	})
}

// All acknowledged writes survive a restart of all nodes, with and without a snapshot.
func TestRestart(t *testing.T) {
	for _, snapshot := range []bool{false, true} {
		t.Run(fmt.Sprint("snapshot ", snapshot), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, []string{"g", "other"}, nil)
				for i := range 10 {
					c.put("g", fmt.Sprintf("k%d=%d", i, i))
				}
				c.put("other", "x=1")
				want := c.waitConverged("g")
				if snapshot {
					for _, n := range c.nodes {
						if err := n.groups["g"].Snapshot(); err != nil {
							t.Fatal(err)
						}
					}
				}
				for _, n := range c.nodes {
					c.kill(n)
				}
				for _, n := range c.nodes {
					c.heal(n)
					c.start(n)
				}
				leader := c.leader("g")
				mustReadIndex(t, leader.groups["g"])
				if got := leader.fsms["g"].state(); got != want {
					t.Errorf("got %q, want %q", got, want)
				}
				if leader.fsms["g"].restored != snapshot {
					t.Errorf("restored from a snapshot: %v", !snapshot)
				}
				c.waitConverged("g")
				mustReadIndex(t, c.leader("other").groups["other"])
				if state := c.leader("other").fsms["other"].state(); state != "x=1 1" {
					t.Errorf("the other group has %q", state)
				}
			})
		})
	}
}

// A follower that needs entries that were compacted receives a snapshot and continues
// from it, including after a restart.
func TestSnapshotCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.TrailingLogs = 1 })
		leader := c.put("g", "a=1")
		c.waitConverged("g")
		late := c.without(leader)[0]
		c.close(late)
		// The leader holds one append until the follower is reachable again. Let it
		// build that append now, so that it cannot contain the entries below.
		c.put("g", "a=1", c.without(late)...)
		time.Sleep(time.Second)
		for i := range 50 {
			c.put("g", fmt.Sprintf("k%d=%d", i, i), c.without(late)...)
		}
		c.compact("g", c.without(late)...)
		for range 2 {
			c.start(late)
			c.put("g", "a=2")
			if state := c.waitConverged("g"); !strings.Contains(state, "a=2") {
				t.Errorf("got %q", state)
			}
			if !late.fsms["g"].restored {
				t.Error("invalid test setup: the follower caught up without a snapshot")
			}
			c.close(late)
		}
		c.start(late)
	})
}

// The bytes in flight are bounded, and a rejected proposal is not applied.
func TestOverloaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.MaxInFlight = 100; cfg.Election = 10 * time.Second })
		n := c.put("g", "a=1")
		c.waitConverged("g")
		for _, o := range c.without(n) {
			c.network.Block(requests(n, o))
		}
		g := n.groups["g"]
		var wg sync.WaitGroup
		for i := range 4 {
			wg.Go(func() {
				if _, err := g.Propose(background, fmt.Appendf(nil, "k%d=%022d", i, 0)); err != nil {
					t.Errorf("proposal %d: %v", i, err)
				}
			})
		}
		synctest.Wait()
		if _, err := g.Propose(background, []byte("more=1")); !errors.Is(err, group.ErrOverloaded) || !errors.Is(err, group.ErrNotApplied) {
			t.Errorf("got %v, want ErrOverloaded", err)
		}
		if s, err := g.Status(); err != nil || s.InFlight != 100 {
			t.Errorf("got %d bytes in flight, %v, want 100", s.InFlight, err)
		}
		for _, o := range c.without(n) {
			c.network.Unblock(requests(n, o))
		}
		wg.Wait()
		if _, err := g.Propose(background, []byte("large="+strings.Repeat("x", 200))); err != nil {
			t.Errorf("a single command larger than MaxInFlight: %v", err)
		}
		if state := c.waitConverged("g"); strings.Contains(state, "more") {
			t.Errorf("got %q", state)
		}
	})
}

// Closing the leader transfers leadership, so the group does not wait for an election
// timeout.
func TestCloseTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) { cfg.Election = 10 * time.Second })
		old := c.put("g", "a=1")
		c.waitConverged("g")
		g := old.groups["g"]
		start := time.Now()
		c.close(old)
		c.put("g", "a=2", c.without(old)...)
		if took := time.Since(start); took > time.Second {
			t.Errorf("failover took %v", took)
		}
		if err := g.Close(background); err != nil {
			t.Errorf("second Close: %v", err)
		}
		_, errRead := g.ReadIndex(background)
		_, errPropose := g.Propose(background, []byte("a=3"))
		for what, err := range map[string]error{"read": errRead, "proposal": errPropose} {
			if !errors.Is(err, group.ErrNotApplied) {
				t.Errorf("%s: got %v, want ErrNotApplied", what, err)
			}
		}
	})
}
