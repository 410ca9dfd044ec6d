package keyspace

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// fillSet adds n elements of 16 bytes.
func fillSet(t testing.TB, k *Keyspace, key string, from, n int) {
	t.Helper()
	s := client.SetOf(k, key)
	for at := from; at < from+n; at += 500 {
		batch := make([]string, 0, 500)
		for i := at; i < min(at+500, from+n); i++ {
			batch = append(batch, fmt.Sprintf("element-%08d", i))
		}
		if _, err := s.Add(t.Context(), batch...); err != nil {
			t.Fatal(err)
		}
	}
}

// traffic runs the pair for d and returns the number of bytes sent in both directions.
func (p *pair) traffic(d time.Duration) (bytes int) {
	p.t.Helper()
	move := func(from, to *Keyspace) bool {
		frame, ok := from.NextFrame(p.now, to.env.Self, nil, 64<<10)
		if ok {
			bytes += len(frame)
			if err := to.Step(p.now, from.env.Self, frame); err != nil {
				p.t.Fatal(err)
			}
		}
		return ok
	}
	for end := p.now.Add(d); p.now.Before(end); p.now = p.now.Add(100 * time.Millisecond) {
		p.a.Tick(p.now)
		p.b.Tick(p.now)
		for moved := true; moved; {
			moved = move(p.a, p.b)
			moved = move(p.b, p.a) || moved
		}
	}
	return bytes
}

// The network cost of changing a large set is independent of its size: at most 300 B
// for one element, and 64 KiB to repair ten missed elements.
func TestLargeSetSpreadsElementByElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := tier.Size(20_000, 100_000)
		p := newPair(t)
		fillSet(t, p.a, "s", 0, n)
		p.run(5 * time.Second)
		wantLen := func(k *Keyspace, want int) {
			t.Helper()
			v, err := k.View(t.Context(), "s", nil)
			if err != nil || v.Len != want {
				t.Fatalf("%s: %d elements, %v; want %d", k.env.Name, v.Len, err, want)
			}
		}
		wantLen(p.b, n)
		p.run(time.Minute)
		quiet := p.traffic(100 * time.Millisecond)
		fillSet(t, p.a, "s", n, 1)
		if sent := p.traffic(100*time.Millisecond) - quiet; sent > 300 {
			t.Errorf("one element more: %d bytes, want 300 at most", sent)
		}
		wantLen(p.b, n+1)

		p.cut()
		fillSet(t, p.a, "s", n+1, 5)
		fillSet(t, p.b, "s", n+6, 5)
		p.link()
		sent := p.traffic(5 * time.Second)
		if sent > 64<<10 {
			t.Errorf("ten elements that were missed: %d bytes, want 64 KiB at most", sent)
		}
		t.Logf("ten elements that were missed, and all that goes with a new link: %d bytes", sent)
		wantLen(p.a, n+11)
		wantLen(p.b, n+11)
		va, errA := p.a.View(t.Context(), "s", nil)
		vb, errB := p.b.View(t.Context(), "s", nil)
		if errA != nil || errB != nil || va.Version != vb.Version {
			t.Errorf("versions %v and %v of equal sets, %v, %v", va.Version, vb.Version, errA, errB)
		}
	})
}

// When an element expires, the set's version changes and watches get an event. When the
// last element expires, the key is deleted.
func TestElementsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		w := mustWatch(t, p.a, "", &client.WatchOptions{UpdatesOnly: true})
		defer w.Close()
		next(t, w) // synced
		s := client.SetOf(p.a, "s")
		add := func(element string, ttl time.Duration) client.Event {
			t.Helper()
			s.TTL = ttl
			if _, err := s.Add(t.Context(), element); err != nil {
				t.Fatal(err)
			}
			return next(t, w)
		}
		pass := func(d time.Duration) client.Event {
			t.Helper()
			time.Sleep(d)
			p.now = time.Now()
			p.a.Tick(p.now)
			return next(t, w)
		}
		first := add("long", 2*time.Minute)
		second := add("short", time.Minute)
		if first.Entry.Version == second.Entry.Version || second.Prev == nil || second.Prev.Version != first.Entry.Version {
			t.Errorf("two elements: %+v, then %+v", first, second)
		}
		if ev := pass(61 * time.Second); ev.Type != client.EventPut || ev.Entry.Version != first.Entry.Version {
			t.Errorf("when the second one expired: %+v, want the version %v", ev, first.Entry.Version)
		}
		if v, err := p.a.View(t.Context(), "s", nil); err != nil || v.Len != 1 || v.Version != first.Entry.Version {
			t.Errorf("View: %+v, %v", v, err)
		}
		third := add("third", time.Minute) // the set still has a hidden element that is not collected yet
		if third.Prev == nil || third.Prev.Version != first.Entry.Version {
			t.Errorf("a third one: %+v, want the version %v before", third, first.Entry.Version)
		}
		if ev := pass(59 * time.Second); ev.Type != client.EventPut {
			t.Errorf("when the first one expired: %+v", ev)
		}
		if ev := pass(2 * time.Second); ev.Type != client.EventDelete || ev.Reason != client.ReasonExpired {
			t.Errorf("when the last one expired: %+v", ev)
		}
		if ev := add("again", 0); ev.Type != client.EventPut || ev.Prev != nil {
			t.Errorf("a set that is there again: %+v", ev)
		}
	})
}

// callers runs call from one and from two goroutines, and reports the total calls per
// second.
func callers(b *testing.B, call func(i int) error) {
	for _, n := range []int{1, 2} {
		b.Run(fmt.Sprintf("callers-%d", n), func(b *testing.B) {
			b.ReportAllocs()
			var wg sync.WaitGroup
			var next atomic.Int64
			for range n {
				wg.Go(func() {
					for range b.N / n {
						if err := call(int(next.Add(1))); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			wg.Wait()
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
		})
	}
}

func BenchmarkPut(b *testing.B) {
	k, value := openEmpty(testEnv()), make([]byte, 8)
	callers(b, func(int) error {
		_, err := k.Put(context.Background(), "key", value, nil)
		return err
	})
}

// BenchmarkCounterAdd adds to a counter that already has totals from other
// incarnations.
func BenchmarkCounterAdd(b *testing.B) {
	for _, others := range []int{0, 4, 100} {
		b.Run(fmt.Sprintf("others-%d", others), func(b *testing.B) {
			env := testEnv()
			k := openEmpty(env)
			c := client.CounterOf(k, "c")
			for i := range others {
				if _, err := c.Add(context.Background(), 1); err != nil {
					b.Fatal(err)
				}
				k.Renew(time.Now(), env.Inc+crdt.Inc(i)+1, CauseAge)
			}
			callers(b, func(int) error {
				_, err := c.Add(context.Background(), 1)
				return err
			})
		})
	}
}

// BenchmarkSetAdd adds one element at a time to a set that already has n.
func BenchmarkSetAdd(b *testing.B) {
	for _, n := range []int{0, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			k := openEmpty(testEnv())
			fillSet(b, k, "s", 0, n)
			s := client.SetOf(k, "s")
			callers(b, func(i int) error {
				_, err := s.Add(context.Background(), "element-"+strconv.Itoa(i))
				return err
			})
		})
	}
}

// A newer but hidden register does not change a key's visible type, so a Put on the set
// is still rejected.
func TestPutAboveAnotherType(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.cut()
		if _, err := client.SetOf(p.b, "k").Add(t.Context(), "element"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // synctest time; makes the register the newer cell
		put(t, p.a, "k", "register", &client.PutOptions{TTL: time.Second})
		p.now = time.Now()
		p.link()
		p.run(10 * time.Second)
		time.Sleep(10 * time.Second)
		p.a.Tick(time.Now())
		if v, err := p.a.View(t.Context(), "k", nil); err != nil || v.Type != client.TypeSet {
			t.Fatalf("the key shows %+v, %v, want a set", v, err)
		}
		if _, err := p.a.Put(t.Context(), "k", []byte("x"), nil); !errors.Is(err, client.ErrWrongType) {
			t.Errorf("put: %v", err)
		}
		if _, err := p.a.Get(t.Context(), "k", &client.GetOptions{Siblings: true}); !errors.Is(err, client.ErrWrongType) {
			t.Errorf("siblings: %v", err)
		}
	})
}

func TestEditErrorSaysOnceThatTheTypeIsWrong(t *testing.T) {
	err := editError(fmt.Errorf("%w: the key is a register", crdt.ErrWrongType))
	if want := client.ErrWrongType.Error() + ": the key is a register"; !errors.Is(err, client.ErrWrongType) || err.Error() != want {
		t.Fatalf("got %q, want %q", err, want)
	}
}
