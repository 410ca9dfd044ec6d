package mesh

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// incNow returns an incarnation dated now.
func incNow(i int) uint64 { return uint64(crdt.NewInc(time.Now().UnixMilli(), uint64(i))) }

// form starts n nodes on the default port, each with the first three as seeds. With
// more than 9 nodes, each wants links only to its 4 ring neighbors on either side, like
// a sparse topology.
func (c *cluster) form(n int, edit func(*Config)) []*node {
	nodes := make([]*node, n)
	for i := range nodes {
		nodes[i] = c.startAt(i, incNow(i), meshPort, edit, c.seeds()...)
		nodes[i].wantRing(i, n)
	}
	return nodes
}

// seeds returns the addresses of the first three nodes that form starts.
func (c *cluster) seeds() []string {
	return []string{c.addrOf(0, meshPort), c.addrOf(1, meshPort), c.addrOf(2, meshPort)}
}

func (n *node) wantRing(i, size int) {
	if size <= 9 {
		return
	}
	var names []string
	for d := 1; d <= 4; d++ {
		names = append(names, nameOf((i+d)%size), nameOf((i+size-d)%size))
	}
	n.Want(names)
}

// All nodes are members again soon after a partition ends, even if it lasted so long
// that both sides reaped each other. Only the long test tier waits for the default
// ReapAfter of 24 h.
func TestPartitionsOfAnyLengthHeal(t *testing.T) {
	reap := tier.Size(10*time.Minute, 24*time.Hour)
	beyond := tier.Size(12*time.Minute, 26*time.Hour)
	for _, cut := range []time.Duration{30 * time.Second, 5 * time.Minute, beyond} {
		t.Run(cut.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				// The only seed stops before the partition, so it cannot help with
				// healing.
				seed := c.startAt(9, 10, meshPort, nil)
				var nodes []*node
				for i := range 4 {
					nodes = append(nodes, c.startAt(i, uint64(11+i), meshPort, func(c *Config) { c.ReapAfter = reap }, seed.Addr()))
				}
				waitFullMesh(waitTimeout, nodes...)
				seed.kill()
				c.net.Isolate(nameOf(2), nameOf(3))
				time.Sleep(cut)
				gone := StatusFailed
				if cut > reap {
					gone = StatusReaped
				}
				nodes[1].sees(time.Second, gone, nameOf(2), nameOf(3))
				nodes[2].sees(time.Second, gone, nameOf(0), nameOf(1))
				c.net.Heal()
				start := time.Now()
				waitFullMesh(10*time.Second, nodes...) // serf alone would need about 30 s
				t.Logf("healed in %v after a partition of %v", time.Since(start), cut)
			})
		})
	}
}

// In a large cluster, one node is killed permanently, five keep running, and all others
// restart at once, half of them on another port. All nodes see the new processes, and
// the dead one is reaped everywhere and does not reappear.
func TestMassRestartInLargeCluster(t *testing.T) {
	n := scaled(12, 24, 100)
	dead, restarted := n-1, n-6
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		reap := func(c *Config) { c.ReapAfter = 30 * time.Second }
		nodes := c.form(n, reap)
		inc := func(i int) uint64 { return nodes[i].self.inc }
		waitConverged := func(what string, within time.Duration) {
			t.Helper()
			start := time.Now()
			for _, o := range nodes[:dead] {
				o.until(what, within-time.Since(start), func() bool {
					for i := range dead {
						if nodes[i] != o && (o.latest[nameOf(i)].Inc != inc(i) || o.latest[nameOf(i)].Status != StatusAlive) {
							return false
						}
					}
					return true
				})
			}
			t.Logf("%s after %v", what, time.Since(start))
		}
		waitConverged("first", time.Minute)
		time.Sleep(2 * time.Second) // SWIM incarnation numbers count seconds, so the restarts must fall in a later one
		nodes[dead].kill()
		for i := range restarted {
			nodes[i].kill()
		}
		for i := range restarted {
			port := uint16(meshPort)
			if i > 2 && i%2 == 1 {
				port = 7960
			}
			nodes[i] = c.startAt(i, incNow(i), port, reap, c.seeds()...)
			nodes[i].wantRing(i, n)
		}
		waitConverged("restart", time.Minute)
		time.Sleep(2 * time.Minute)
		for _, o := range nodes[:dead] {
			for _, m := range o.Members() {
				if m.Name == nameOf(dead) || m.Status != StatusAlive {
					t.Errorf("%s: %v", o.self.name, m)
				}
			}
			events, newest := 0, make(map[string]uint64)
			for _, m := range o.events {
				if m.Inc < newest[m.Name] {
					t.Errorf("%s: %s reverted to an older incarnation", o.self.name, m.Name)
				}
				newest[m.Name] = m.Inc
				if m.Name == nameOf(dead) && m.Status == StatusAlive && m.Inc == inc(dead) {
					events++
				}
			}
			if events > 1 {
				t.Errorf("%s: the dead one came back %d times", o.self.name, events-1)
			}
			if links := o.Stats().Links; links > 8+4 {
				t.Errorf("%s: %d links", o.self.name, links)
			}
		}
	})
}

// After ForceLeave, all nodes promptly report the failed member as left, and it stays
// left until it restarts.
func TestForceLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(12, nil) // large enough that not all nodes have a link to the remover
		gone, rest := nodes[11], nodes[:11]
		for _, o := range rest {
			o.sees(time.Minute, StatusAlive, nameOf(11))
		}
		if err := nodes[5].ForceLeave(t.Context(), nameOf(11)); !errors.Is(err, ErrAlive) {
			t.Errorf("removing a live member: got %v, want ErrAlive", err)
		}
		if err := nodes[5].ForceLeave(t.Context(), nameOf(5)); !errors.Is(err, ErrAlive) {
			t.Errorf("removing itself: got %v, want ErrAlive", err)
		}
		if err := nodes[5].ForceLeave(t.Context(), "unknown"); !errors.Is(err, ErrUnknownMember) {
			t.Errorf("removing an unknown member: got %v, want ErrUnknownMember", err)
		}
		gone.kill()
		for _, o := range rest {
			o.sees(time.Minute, StatusFailed, nameOf(11))
		}
		if err := nodes[5].ForceLeave(t.Context(), nameOf(11)); err != nil {
			t.Error(err)
		}
		for _, o := range rest {
			o.sees(2*time.Second, StatusLeft, nameOf(11))
		}
		if err := nodes[6].ForceLeave(t.Context(), nameOf(11)); err != nil {
			t.Errorf("repeating the removal on another node: %v", err)
		}
		time.Sleep(scaled(time.Minute, 5*time.Minute, 5*time.Minute))
		for _, o := range rest {
			o.sees(time.Second, StatusLeft, nameOf(11))
		}
		back := c.startAt(11, incNow(11), meshPort, nil, nodes[0].Addr())
		for _, o := range rest {
			o.knows(time.Minute, nameOf(11), back.self.inc)
		}
	})
}

// Under partitions of one protocol or one direction, no reachable node is reported as
// failed and no status flaps. Data can still flow, because any two nodes have a link or
// a common neighbor.
func TestPartialPartitions(t *testing.T) {
	a, b := nameOf(0), nameOf(1)
	pair := func(traffic testnet.Traffic) []testnet.Route {
		return []testnet.Route{{From: a, To: b, Traffic: traffic}, {From: b, To: a, Traffic: traffic}}
	}
	for _, tc := range []struct {
		name   string
		cut    []testnet.Route
		broken bool // the partition breaks the link between n000 and n001
	}{
		{"UDP of a pair", pair(testnet.Packets), false},
		{"UDP of a node", []testnet.Route{{From: b, Traffic: testnet.Packets}, {To: b, Traffic: testnet.Packets}}, false},
		{"UDP of all", []testnet.Route{{Traffic: testnet.Packets}}, false},
		{"TCP of a pair", pair(testnet.Streams), true},
		{"all of a pair", pair(testnet.Packets | testnet.Streams), true},
		{"one way", []testnet.Route{{From: a, To: b}}, true},
		{"one way of TCP", []testnet.Route{{From: a, To: b, Traffic: testnet.Streams}}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				nodes := c.form(4, nil)
				waitFullMesh(time.Minute, nodes...)
				for _, r := range tc.cut {
					c.net.Block(r)
				}
				time.Sleep(scaled(time.Minute, 5*time.Minute, 5*time.Minute))
				for i, o := range nodes {
					want := 3
					if tc.broken && i < 2 {
						want = 2
					}
					if got := o.Stats().Links; got != want {
						t.Errorf("%s: %d links, want %d", o.self.name, got, want)
					}
					changes := make(map[string]int)
					o.mu.Lock()
					for _, m := range o.events {
						changes[m.Name]++
						if m.Status == StatusFailed {
							t.Errorf("%s: %s was reported as failed", o.self.name, m.Name)
						}
					}
					for j := range nodes {
						status := StatusAlive
						if tc.broken && i+j == 1 { // n000 and n001
							status = StatusSuspect
						}
						if i != j && o.latest[nameOf(j)].Status != status {
							t.Errorf("%s: %s is %v, want %v", o.self.name, nameOf(j), o.latest[nameOf(j)].Status, status)
						}
						if changes[nameOf(j)] > 2 {
							t.Errorf("%s: %s changed %d times", o.self.name, nameOf(j), changes[nameOf(j)])
						}
					}
					o.mu.Unlock()
				}
				c.net.Heal()
				waitFullMesh(time.Minute, nodes...)
			})
		})
	}
}

// Under continuous churn, frames keep flowing between the stable nodes, and all of them
// agree on the membership at the end.
func TestChurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		stay := c.form(3, nil)
		waitFullMesh(time.Minute, stay...)
		ctx, cancel := context.WithCancel(t.Context())
		var flood sync.WaitGroup
		for k := range 4 {
			flood.Go(func() {
				for ctx.Err() == nil {
					n := c.startAt(10+k, incNow(10+k), meshPort, nil, stay[0].Addr())
					time.Sleep(1500 * time.Millisecond)
					n.kill()
				}
			})
		}
		stay[0].mu.Lock()
		l := stay[0].links[nameOf(1)]
		stay[0].mu.Unlock()
		const frames = 600
		worst := time.Duration(0)
		for i := range frames { // 600 frames, 100 ms apart, take one minute
			at := time.Now()
			if err := l.WriteFrame([]byte{byte(i)}); err != nil {
				t.Fatal(err)
			}
			stay[1].until("the frame", time.Second, func() bool { return stay[1].frames[nameOf(0)] == i+1 })
			worst = max(worst, time.Since(at))
			time.Sleep(100 * time.Millisecond)
		}
		t.Logf("slowest frame %v", worst)
		cancel()
		flood.Wait()
		for _, o := range stay {
			o.until("churn ends", time.Minute, func() bool {
				for k := range 4 {
					if s := o.latest[nameOf(10+k)].Status; s == StatusAlive || s == StatusSuspect {
						return false
					}
				}
				return true
			})
			if s := o.Stats(); s.PacketsDropped != 0 || s.Links != 2 {
				t.Errorf("%s: %+v", o.self.name, s)
			}
		}
	})
}

// All nodes but one repeatedly restart on new ports, and find each other without
// periodic push/pulls.
func TestRestartsOnNewPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		rare := func(c *Config) { c.Timings.PushPullInterval = time.Hour }
		nodes := c.form(6, rare)
		waitFullMesh(time.Minute, nodes...)
		claims := int64(0)
		for round := range 6 {
			time.Sleep(2 * time.Second)
			for i := 1; i < len(nodes); i++ {
				claims += nodes[i].Stats().Claims
				nodes[i].kill()
			}
			for i := 1; i < len(nodes); i++ {
				nodes[i] = c.startAt(i, incNow(i), uint16(8000+round), rare, nodes[0].Addr())
				time.Sleep(300 * time.Millisecond)
			}
			start := time.Now()
			waitFullMesh(20*time.Second, nodes...)
			t.Logf("round %d: all met after %v", round, time.Since(start))
		}
		if claims == 0 {
			t.Error("no address claim was verified by a dial")
		}
	})
}
