package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// An op crosses into each other zone once, whatever the number of nodes. The first
// release, which has no bridges, serves as a control with many more crossings.
func TestCrossings(t *testing.T) {
	for _, n := range []int{4, 9, 17, 30, 100} {
		for _, far := range []time.Duration{0, 500 * time.Microsecond} {
			cfg := small(n)
			cfg.Far = far
			out, _, err := Survey(cfg, 10)
			must(t, err)
			// With about one seed in thirty, a few ops also cross on a reserve link.
			if ops, _ := out.Crossings(); ops < 2 || ops > 2.5 {
				t.Errorf("%d nodes, %v between zones: an op crosses %.2f times", n, far, ops)
			}
			if cfg.Released = true; n == 17 {
				out, _, err := Survey(cfg, 10)
				must(t, err)
				if ops, _ := out.Crossings(); ops < 10 {
					t.Errorf("only %.2f crossings without bridges", ops)
				}
			}
		}
	}
}

// If any gateway between zones loses power, both rare and steady writes still reach all
// nodes within 300 ms, long before the failure is detected.
func TestPowerCutAtABridge(t *testing.T) {
	for _, n := range tier.Size([]int{9}, []int{9, 40}) {
		for _, every := range []time.Duration{10 * time.Millisecond, 200 * time.Millisecond} {
			t.Run(fmt.Sprintf("%d nodes, every %v", n, every), func(t *testing.T) {
				t.Parallel()
				cfg := small(n)
				cfg.Far = 500 * time.Microsecond
				for victim := range n {
					if late := afterPowerCut(t, cfg, victim, every); late > 300*time.Millisecond {
						t.Errorf("after gateway %d failed, a put took %v", victim, late)
					}
				}
			})
		}
	}
}

// afterPowerCut returns the longest propagation delay among the puts made in the second
// after victim loses power. It returns 0 if victim has no link to another zone.
func afterPowerCut(t *testing.T, cfg Config, victim int, every time.Duration) (late time.Duration) {
	f := New(cfg)
	must(t, f.RunFor(2*time.Second))
	if !slices.ContainsFunc(f.nodes[victim].wanted, func(id int32) bool { return f.nodes[victim].links[id].across() }) {
		return 0
	}
	writer, key := (victim+1)%cfg.Nodes, 0
	write := func(d time.Duration) (probes []*Probe) {
		for range int(d / every) {
			key++
			probes = append(probes, f.Watch(f.Put(writer, Key(key), make([]byte, 20))))
			must(t, f.RunFor(every))
		}
		return probes
	}
	write(1500 * time.Millisecond)
	f.Stop(victim, Power)
	probes := write(time.Second)
	must(t, f.RunFor(time.Second))
	for _, p := range probes {
		if len(p.Delays) < cfg.Nodes-2 {
			t.Errorf("without node %d a put reached %d nodes", victim, len(p.Delays))
			continue
		}
		late = max(late, time.Duration(slices.Max(p.Delays)))
	}
	return late
}

// If the bridge between two zones is cut while both ends stay up, ops take another
// route. They do so even if the two zones are connected only through a third.
func TestCutBetweenZones(t *testing.T) {
	for name, cut := range map[string]func(a, b *node) bool{
		"one link":  func(a, b *node) bool { return a.links[b.id] != nil && a.links[b.id].role[0] == gossip.RoleBridge },
		"all links": func(a, b *node) bool { return true },
	} {
		t.Run(name, func(t *testing.T) {
			f := New(small(12))
			must(t, f.RunFor(3*time.Second))
			for _, a := range f.nodes {
				for _, b := range f.nodes {
					if a.zone == "z0" && b.zone == "z1" && cut(a, b) {
						f.CutOneWay(int(a.id), int(b.id))
						f.CutOneWay(int(b.id), int(a.id))
					}
				}
			}
			for i := range 60 {
				d := f.Put(i%12, Key(i), []byte("value"))
				must(t, f.RunFor(300*time.Millisecond))
				for _, n := range f.nodes {
					if !n.rep.Replica().Clock().Contains(d) {
						t.Errorf("%s lacks put %d after 300 ms", n.name, i)
					}
				}
			}
			f.Heal()
			settled(t, f, time.Minute)
		})
	}
}
