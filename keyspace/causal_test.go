package keyspace

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
)

func causalPair(t *testing.T) *pair {
	p := newPair(t)
	for _, k := range []*Keyspace{p.a, p.b} {
		mustSetSettings(t, k, p.now, client.KeyspaceSettings{Order: client.OrderCausal})
	}
	return p
}

// watched returns the next n events of w, formatted as key=value.
func watched(t *testing.T, w client.Watch, n int) (out []string) {
	for range n {
		ev := next(t, w)
		out = append(out, fmt.Sprintf("%s=%s", ev.Entry.Key, ev.Entry.Value))
	}
	return out
}

// A watch delivers every write in causal order, even if all arrive in one frame.
func TestWatchInCausalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := causalPair(t)
		p.run(time.Second)
		w := mustWatch(t, p.b, "", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w) // synced
		put(t, p.a, "z", "post", nil)
		put(t, p.a, "a", "reply", nil)
		mustDelete(t, p.a, "z")
		put(t, p.a, "a", "gone", nil)
		p.run(200 * time.Millisecond)
		want := []string{"z=post", "a=reply", "z=", "a=gone"}
		if got := watched(t, w, 4); !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

// The cells from an anti-entropy round become visible together, and are published in
// the order in which they were written. Before that they cannot be read, or removed by
// a local write.
func TestAntiEntropyInCausalOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := causalPair(t)
		put(t, p.a, "common", "1", nil)
		p.run(3 * time.Second)
		p.cut()
		w := mustWatch(t, p.b, "", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w)
		var want []string
		for i := range 50 {
			key := fmt.Sprintf("k%02d", 99-i)
			put(t, p.a, key, "v", nil)
			want = append(want, key+"=v")
		}
		p.link()
		early := 0
		move := func(from *Keyspace, to gossip.PeerID, dest *Keyspace, name gossip.PeerID) bool {
			frame, ok := from.NextFrame(p.now, to, nil, 1<<10) // small frames, so that the round needs several
			if ok {
				if err := dest.Step(p.now, name, frame); err != nil {
					t.Fatal(err)
				}
			}
			return ok
		}
		for end := p.now.Add(time.Minute); p.now.Before(end) && get(t, p.b, "k99") != "v"; {
			p.a.Tick(p.now)
			p.b.Tick(p.now)
			p.now = p.now.Add(10 * time.Millisecond)
			for moved := true; moved; moved = move(p.a, "b", p.b, "a") || move(p.b, "a", p.a, "b") {
				if n := p.b.rep.BufferedCells(); n > 0 && early == 0 {
					early = n
					if get(t, p.b, "k99") != "" {
						t.Fatal("visible before the anti-entropy round ended")
					}
					if _, err := p.b.Put(t.Context(), "k99", []byte("unseen"), nil); err != nil {
						t.Fatal(err)
					}
					mustDelete(t, p.b, "k99")
				}
			}
		}
		if early == 0 {
			t.Fatal("no cell was buffered")
		}
		var got []string
		for _, s := range watched(t, w, len(want)+2*min(early, 1)) {
			if s != "k99=unseen" && s != "k99=" {
				got = append(got, s)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		p.run(time.Second)
		p.check("at the end", map[string]string{"k99": "v", "k50": "v", "common": "1"})
	})
}

// Turning causal order off releases the buffered writes.
func TestCausalOrderEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := causalPair(t)
		p.run(time.Second)
		put(t, p.a, "1", "v", nil)
		if _, ok := p.a.NextFrame(p.now, "b", nil, 64<<10); !ok {
			t.Fatal("no frame to drop")
		}
		put(t, p.a, "2", "v", nil)
		p.move(p.a, "b", p.b, "a")
		if got := get(t, p.b, "2"); got != "" {
			t.Fatalf("shown early: %q", got)
		}
		mustSetSettings(t, p.b, p.now, client.KeyspaceSettings{})
		if got := get(t, p.b, "2"); got != "v" {
			t.Errorf("got %q when the order ended", got)
		}
		if c := p.b.index.Top("2"); c == nil || c.Dot.Inc != incA || p.b.rep.Replica().Clock().Contains(crdt.Dot{Inc: incA, Seq: 1}) {
			t.Error("not what was sent")
		}
	})
}
