package mesh

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
)

func TestClusterForms(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, func(c *Config) { c.Zone, c.Roles, c.APIAddr = "z1", []string{"server", "edge"}, "127.0.0.1:99" })
		b := c.start("b", 12, nil, a.Addr())
		d := c.start("d", 13, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d)

		for _, m := range b.Members() {
			if m.Name == "a" {
				got := fmt.Sprint(m.Addr, m.Zone, m.Roles, m.APIAddr, m.Inc, m.Status)
				if want := fmt.Sprint(a.Addr(), "z1", []string{"edge", "server"}, "127.0.0.1:99", 11, StatusAlive); got != want {
					t.Errorf("member a: got %s, want %s", got, want)
				}
			}
		}
		b.mu.Lock()
		l := b.links["d"]
		b.mu.Unlock()
		for _, size := range []int{0, 1, writeChunk, writeChunk + 1, MaxFrame} {
			if err := l.WriteFrame(make([]byte, size)); err != nil {
				t.Fatalf("write %d: %v", size, err)
			}
		}
		d.until("frames", waitTimeout, func() bool { return d.frames["b"] == 5 })
		if err := l.WriteFrame(make([]byte, MaxFrame+1)); !errors.Is(err, ErrFrame) {
			t.Errorf("too large: got %v", err)
		}
	})
}

func TestKilledAndBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, d := c.startTrio(nil)
		d.kill()
		a.sees(waitTimeout, StatusFailed, "d")
		b.sees(waitTimeout, StatusFailed, "d")
		// d restarts at the same address without seeds, so the others must redial it.
		d = c.start("d", 14, func(c *Config) { c.Bind = d.Addr() })
		a.knows(waitTimeout, "d", 14)
		b.knows(waitTimeout, "d", 14)
		waitFullMesh(waitTimeout, a, b, d)
	})
}

// A process that restarts before its predecessor is declared dead is reported
// immediately.
func TestRestartSupersedes(t *testing.T) {
	t.Parallel()
	for _, same := range []bool{true, false} {
		t.Run(fmt.Sprintf("same address %v", same), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				slow := func(c *Config) { c.Timings.SuspicionMult = 8 } // failure detection takes at least 4.8 s
				a, b, d := c.startTrio(slow)
				d.kill()
				bind := "127.0.0.1:0"
				if same {
					bind = d.Addr()
				}
				d = c.start("d", 14, func(c *Config) { slow(c); c.Bind = bind }, a.Addr())
				for _, n := range []*node{a, b} {
					n.knows(waitTimeout, "d", 14)
					n.mu.Lock()
					for _, e := range n.events {
						if e.Name == "d" && e.Status == StatusFailed {
							t.Errorf("%s had to see the old process fail first", n.self.name)
						}
					}
					n.mu.Unlock()
				}
				d.linked(waitTimeout, "a", "b")
				// serf eventually learns of the new process too.
				for _, n := range []*node{a, b} {
					addr := d.Addr()
					n.until("membership", waitTimeout, func() bool {
						n.Mesh.mu.Lock()
						defer n.Mesh.mu.Unlock()
						m := n.roster.records["d"].member
						return m.Inc == 14 && m.Addr == addr && m.Status == StatusAlive
					})
				}
			})
		})
	}
}

func TestPartitionHeals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		d := c.start("d", 13, nil, a.Addr())
		e := c.start("e", 14, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b, d, e)
		c.net.Isolate("a", "b")
		a.sees(waitTimeout, StatusFailed, "d", "e")
		b.sees(waitTimeout, StatusFailed, "d", "e")
		d.sees(waitTimeout, StatusFailed, "a", "b")
		e.sees(waitTimeout, StatusFailed, "a", "b")
		c.net.Heal()
		start := time.Now()
		waitFullMesh(waitTimeout, a, b, d, e)
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("healed after %v", took)
		}
	})
}

// The partition heals after both sides have reaped each other, because members that
// were reaped while failed are still dialed.
func TestPartitionBeyondReap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		reap := func(c *Config) { c.ReapAfter = 400 * time.Millisecond }
		a, b := c.startPair(reap)
		c.net.Partition([]string{"a"}, []string{"b"})
		a.sees(waitTimeout, StatusReaped, "b")
		b.sees(waitTimeout, StatusReaped, "a")
		if got := a.Members(); len(got) != 1 {
			t.Errorf("members after the reaping: %v", got)
		}
		c.net.Heal()
		a.sees(waitTimeout, StatusAlive, "b")
		waitFullMesh(waitTimeout, a, b)
	})
}

func TestLeave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, d := c.startTrio(nil)
		if err := d.Leave(context.Background()); err != nil {
			t.Fatal(err)
		}
		a.sees(waitTimeout, StatusLeft, "d")
		b.sees(waitTimeout, StatusLeft, "d")
		d.kill()
		if err := d.Leave(context.Background()); !errors.Is(err, ErrNotRunning) {
			t.Errorf("Leave after Run returned: got %v, want ErrNotRunning", err)
		}
		d = c.start("d", 14, func(c *Config) { c.Bind = d.Addr() }, a.Addr())
		a.knows(waitTimeout, "d", 14)
		b.knows(waitTimeout, "d", 14)
		waitFullMesh(waitTimeout, a, b, d)
	})
}

func TestNameTaken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		first := incNow(12)
		b := c.start("b", first, nil, a.Addr())
		waitFullMesh(waitTimeout, a, b)
		// The twin's incarnation is so much newer that a suspects the original b, which
		// refutes that.
		twin := c.start("b", uint64(crdt.NewInc(time.Now().Add(5*time.Second).UnixMilli(), 13)), nil, a.Addr())
		twin.losesNameTo(waitTimeout, b)
		a.knows(waitTimeout, "b", first) // the original process keeps the name
		waitFullMesh(waitTimeout, a, b)
	})
}

func TestOtherCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		x := c.start("x", 13, func(c *Config) { c.Cluster = "other" }, a.Addr())
		waitFullMesh(waitTimeout, a, b)
		x.until("three refusals", waitTimeout, func() bool { return x.Stats().DialFailures >= 3 && a.Stats().LinksRefused >= 3 })
		for _, n := range []*node{a, b} {
			if len(n.Members()) != 2 {
				t.Errorf("%s: members %v", n.self.name, n.Members())
			}
		}
	})
}

func TestAddrInUse(t *testing.T) {
	a := must(New(Config{Name: "a", Inc: 11, Bind: "127.0.0.1:0"}))
	defer a.Close()
	_, err := New(Config{Name: "b", Inc: 1, Bind: a.Addr()})
	if !errors.Is(err, ErrAddrInUse) || !strings.Contains(err.Error(), a.Addr()) {
		t.Errorf("got %v", err)
	}
}
