package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/strongtest"
)

// named is a Keyspace of which only the name is used.
type named struct {
	client.Keyspace
	name string
}

func (n named) Name() string { return n.name }

// A process is one user of the keyspace. Its calls can be made to hang, as if its
// packets were dropped.
type process struct {
	ks   *strongtest.Keyspace
	hung atomic.Bool
}

func (p *process) StrongCall(ctx context.Context, name string, call *client.StrongCall) (client.StrongReply, error) {
	if p.hung.Load() {
		<-ctx.Done()
		return client.StrongReply{}, fmt.Errorf("%w: %w", client.ErrUnknownOutcome, ctx.Err())
	}
	return p.ks.StrongCall(ctx, name, call)
}

// open returns a handle for a new process.
func open(t *testing.T, ks *strongtest.Keyspace) (client.StrongHandle, *process) {
	p := &process{ks: ks}
	s := client.NewStrong(p, named{name: "k"})
	t.Cleanup(func() {
		p.hung.Store(false)
		if err := s.Close(context.Background()); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return s, p
}

func must[T any](v T, err error) func(t *testing.T, what string) T {
	return func(t *testing.T, what string) T {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		return v
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// bubble runs a test in virtual time.
func bubble(t *testing.T, f func(t *testing.T, ks *strongtest.Keyspace)) {
	synctest.Test(t, func(t *testing.T) { f(t, strongtest.Open(t, "k")) })
}

func TestLockExcludes(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		a, _ := open(t, ks)
		b, _ := open(t, ks)
		ctx := t.Context()
		first := must(a.Lock(ctx, "l", &client.LockOptions{Value: []byte("a")}))(t, "Lock")
		if _, err := b.TryLock(ctx, "l", nil); !errors.Is(err, client.ErrConflict) {
			t.Fatalf("TryLock of a lock that is held: got %v, want a conflict", err)
		}
		if _, err := b.Lock(within(t, time.Second), "l", nil); !errors.Is(err, client.ErrTimeout) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Fatalf("Lock that ran out of time: got %v, want a timeout", err)
		}
		info := must(b.LockInfo(ctx, "l"))(t, "LockInfo")
		if len(info.Holders) != 1 || info.Holders[0].Token != first.Token() || string(info.Holders[0].Value) != "a" || len(info.Waiting) != 0 {
			t.Fatalf("LockInfo: got %+v", info)
		}
		for i := range 2 {
			if err := first.Unlock(ctx); err != nil {
				t.Fatalf("Unlock %d: %v", i+1, err)
			}
		}
		if !isClosed(first.Lost()) {
			t.Error("Lost is not closed after Unlock")
		}
		second := must(b.TryLock(ctx, "l", nil))(t, "TryLock")
		if second.Token() <= first.Token() {
			t.Errorf("tokens: got %d after %d", second.Token(), first.Token())
		}
	})
}

func TestReadersAndSemaphore(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		a, _ := open(t, ks)
		ctx := t.Context()
		r1 := must(a.RLock(ctx, "rw", nil))(t, "RLock")
		r2 := must(a.RLock(ctx, "rw", nil))(t, "RLock")
		if _, err := a.TryLock(ctx, "rw", nil); !errors.Is(err, client.ErrConflict) {
			t.Fatalf("TryLock while readers hold the lock: got %v", err)
		}
		for _, h := range []client.Held{r1, r2} {
			if err := h.Unlock(ctx); err != nil {
				t.Fatal(err)
			}
		}
		for range 2 {
			must(a.Semaphore(ctx, "s", 2, nil))(t, "Semaphore")
		}
		if _, err := a.Semaphore(within(t, time.Second), "s", 2, nil); !errors.Is(err, client.ErrTimeout) {
			t.Fatalf("third holder of a semaphore with two permits: got %v", err)
		}
	})
}

// When the second of three waiters dies, the others keep their order, and each release
// wakes exactly one.
func TestDeadWaiterKeepsOrder(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		holder, _ := open(t, ks)
		held := must(holder.Lock(t.Context(), "l", nil))(t, "Lock")
		var mu sync.Mutex
		var order []int
		results := make([]chan error, 3)
		procs := make([]*process, 3)
		locks := make([]client.Held, 3)
		for i := range 3 {
			s, p := open(t, ks)
			procs[i], results[i] = p, make(chan error, 1)
			go func() {
				h, err := s.Lock(t.Context(), "l", nil)
				mu.Lock()
				locks[i] = h
				if err == nil {
					order = append(order, i)
				}
				mu.Unlock()
				results[i] <- err
			}()
			synctest.Wait() // queue the waiters in order
		}
		procs[1].hung.Store(true)
		time.Sleep(time.Minute)
		if err := <-results[1]; !errors.Is(err, client.ErrSessionLost) {
			t.Fatalf("killed waiter: got %v, want a lost session", err)
		}
		for _, i := range []int{0, 2} {
			if err := held.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			if err := <-results[i]; err != nil {
				t.Fatalf("waiter %d: %v", i, err)
			}
			synctest.Wait()
			if n := len(must(holder.LockInfo(t.Context(), "l"))(t, "LockInfo").Holders); n != 1 {
				t.Fatalf("%d holders after a release", n)
			}
			held = locks[i]
		}
		if !slices.Equal(order, []int{0, 2}) {
			t.Errorf("order: got %v", order)
		}
	})
}

// A holder is paused for longer than its TTL. Another process gets the lock with a
// higher fencing token, and the old holder's guarded write fails.
func TestPausedHolderIsFenced(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		a, pa := open(t, ks)
		b, _ := open(t, ks)
		ctx := t.Context()
		old := must(a.Lock(ctx, "l", nil))(t, "Lock")
		guarded := func(s client.Strong, h client.Held, value string) bool {
			res := must(s.Txn(ctx, &client.Txn{
				Compares: []client.Compare{client.Guard("l", h.Token())},
				Then:     []client.TxnOp{{Put: &client.TxnPut{Key: "x", Value: []byte(value)}}},
			}))(t, "Txn")
			return res.Succeeded
		}
		if !guarded(a, old, "a") {
			t.Fatal("the holder cannot write")
		}
		pa.hung.Store(true)
		next := must(b.Lock(within(t, time.Minute), "l", nil))(t, "Lock by the next holder")
		if !isClosed(old.Lost()) {
			t.Error("the lock has a new holder, but the old holder's Lost is not closed")
		}
		pa.hung.Store(false)
		if guarded(a, old, "a again") {
			t.Error("the old holder could write")
		}
		if !guarded(b, next, "b") || next.Token() <= old.Token() {
			t.Errorf("the new holder: token %d after %d", next.Token(), old.Token())
		}
		if err := old.Unlock(ctx); !errors.Is(err, client.ErrSessionLost) {
			t.Errorf("Unlock of a lost lock: got %v", err)
		}
		// A new session is made for the next lock of the old process.
		must(a.Lock(ctx, "other", nil))(t, "Lock after a loss")
	})
}

// A session is lost when the machine resumes from a suspension, during which its timers
// and monotonic clock stopped.
func TestSuspended(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		var ahead atomic.Int64
		s := client.NewStrongAt(ks, named{name: "k"}, func() time.Duration { return time.Duration(ahead.Load()) })
		defer s.Close(context.Background())
		held := must(s.Lock(t.Context(), "l", nil))(t, "Lock")
		if isClosed(held.Lost()) {
			t.Fatal("lost at once")
		}
		ahead.Store(int64(time.Hour))
		if !isClosed(held.Lost()) {
			t.Error("the lock is still held after the suspension")
		}
		quiet := must(s.Lock(t.Context(), "quiet", nil))(t, "Lock")
		lost := quiet.Lost() // no further call triggers a check, so the timer must
		ahead.Store(int64(2 * time.Hour))
		start := time.Now()
		<-lost
		if took := time.Since(start); took > time.Second {
			t.Errorf("the wall clock was checked only after %s", took)
		}
	})
}

// When a session is lost, all of its locks are lost at once. No lock may still appear
// to be held while another already reports the loss.
func TestAllLocksAreLostAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		a, p := open(t, ks)
		session := must(a.NewSession(t.Context(), &client.SessionOptions{TTL: 2 * time.Second}))(t, "NewSession")
		var locks []client.Held
		for i := range 1000 {
			locks = append(locks, must(a.Lock(t.Context(), fmt.Sprint(i), &client.LockOptions{Session: session}))(t, "Lock"))
		}
		lost := session.Lost()
		p.hung.Store(true)
		<-lost
		held := 0
		for _, l := range locks {
			if !isClosed(l.Lost()) {
				held++
			}
		}
		if held > 0 {
			t.Errorf("the session is lost, and %d of its locks are held", held)
		}
	})
}

// The holder notices the loss of its session when calls hang forever without any
// connection breaking.
func TestHungCallsLoseSession(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 15 * time.Second, time.Hour} {
		t.Run(ttl.String(), func(t *testing.T) {
			bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
				s, p := open(t, ks)
				session := must(s.NewSession(t.Context(), &client.SessionOptions{TTL: ttl}))(t, "NewSession")
				held := must(s.Lock(t.Context(), "l", &client.LockOptions{Session: session}))(t, "Lock")
				synctest.Sleep(10 * ttl)
				if isClosed(held.Lost()) {
					t.Fatal("a session that is kept alive was lost")
				}
				p.hung.Store(true)
				start := time.Now()
				<-held.Lost()
				if took := time.Since(start); took > ttl || took < ttl/2 {
					t.Errorf("it was noticed after %s, TTL %s", took, ttl)
				}
				if !isClosed(session.Lost()) {
					t.Error("the session is not lost")
				}
				// The server must not release the lock before the holder knows that it
				// is lost.
				if len(ks.State().Holders("l")) != 1 {
					t.Error("the server gave the lock up before its holder knew")
				}
			})
		})
	}
}

// An Unlock that times out still releases the lock in the background, although the
// session stays alive.
func TestUnlockContinuesAfterTimeout(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		held := must(s.Lock(t.Context(), "l", nil))(t, "Lock")
		ks.SetFaults(func(_ context.Context, c *client.StrongCall) error {
			if c.Kind == client.CallRelease {
				return client.ErrNoQuorum
			}
			return nil
		}, nil)
		if err := held.Unlock(within(t, time.Second)); !errors.Is(err, client.ErrUnknownOutcome) {
			t.Fatalf("got %v, want an unknown outcome", err)
		}
		time.Sleep(time.Minute)
		ks.SetFaults(nil, nil)
		if err := held.Unlock(t.Context()); err != nil {
			t.Errorf("the second Unlock: %v", err)
		}
		if n := len(ks.State().Holders("l")); n != 0 {
			t.Errorf("%d holders", n)
		}
	})
}

func TestOwnSession(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		sessions := func() (n int) {
			for range ks.State().Leases {
				n++
			}
			return n
		}
		held := must(s.Lock(t.Context(), "l", &client.LockOptions{TTL: time.Second}))(t, "Lock")
		if _, err := s.Lock(within(t, time.Second), "l", &client.LockOptions{TTL: time.Minute}); !errors.Is(err, client.ErrTimeout) {
			t.Fatalf("got %v", err)
		}
		if n := sessions(); n != 1 {
			t.Errorf("%d sessions, want that of the holder", n)
		}
		for range 2 {
			if err := held.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if n := sessions(); n != 0 {
			t.Errorf("%d sessions after Unlock", n)
		}
		for i := range 3 {
			must(s.Lock(t.Context(), fmt.Sprint("shared", i), nil))(t, "Lock")
		}
		if n := sessions(); n != 1 {
			t.Errorf("%d sessions, want one that is shared", n)
		}
	})
}

func TestElection(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		a, _ := open(t, ks)
		b, pb := open(t, ks)
		w := must(b.Observe(t.Context(), "e"))(t, "Observe")
		next := func(want string, elected, known bool) {
			t.Helper()
			l := must(w.Next(within(t, time.Minute)))(t, "Next")
			if string(l.Value) != want || l.Elected != elected || l.Known != known {
				t.Fatalf("Next: got %+v, want %q %v %v", l, want, elected, known)
			}
		}
		next("", false, true)
		led := must(a.Campaign(t.Context(), "e", []byte("a"), nil))(t, "Campaign")
		next("a", true, true)
		if err := led.Proclaim(t.Context(), []byte("a2")); err != nil {
			t.Fatal(err)
		}
		next("a2", true, true)
		// Without replies, the observer reports Known = false once, and the state again
		// after recovery.
		pb.hung.Store(true)
		start := time.Now()
		next("a2", true, false)
		if took := time.Since(start); took > 4*time.Second {
			t.Errorf("it took %s to report the leader as unknown", took)
		}
		if _, err := w.Next(within(t, time.Minute)); !errors.Is(err, client.ErrTimeout) {
			t.Fatalf("the unknown state was reported twice: %v", err)
		}
		pb.hung.Store(false)
		next("a2", true, true)
		if err := led.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		next("", false, true)
		if err := led.Proclaim(t.Context(), nil); !errors.Is(err, client.ErrNotHeld) {
			t.Errorf("Proclaim after the end: got %v", err)
		}
		waits := make(chan error)
		go func() {
			_, err := w.Next(context.Background())
			waits <- err
		}()
		synctest.Wait()
		w.Close()
		if err := <-waits; !errors.Is(err, client.ErrClosed) {
			t.Errorf("Next of a closed observer: got %v", err)
		}
	})
}

func TestPool(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		p, ctx := s.Allocator("p"), t.Context()
		if _, err := p.Allocate(ctx, nil); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("missing pool: got %v", err)
		}
		if err := p.Define(ctx, 0, 7); err != nil {
			t.Fatal(err)
		}
		a := must(p.Allocate(ctx, &client.AllocateOptions{Size: 4, Align: 4, Label: "x"}))(t, "Allocate")
		for range 4 {
			must(p.Allocate(ctx, nil))(t, "Allocate")
		}
		if _, err := p.Allocate(ctx, nil); !errors.Is(err, client.ErrPoolExhausted) {
			t.Errorf("a full pool: got %v", err)
		}
		if got := must(p.List(ctx))(t, "List"); len(got) != 5 || got[0] != a {
			t.Errorf("List: got %+v", got)
		}
		if err := p.Free(ctx, a.First, a.Token+1); !errors.Is(err, client.ErrNotHeld) {
			t.Errorf("Free under another token: got %v", err)
		}
		if err := p.Remove(ctx); !errors.Is(err, client.ErrConflict) {
			t.Errorf("Remove of a pool in use: got %v", err)
		}
	})
}

func TestInvalidArguments(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		ctx := t.Context()
		other := client.NewStrong(strongtest.Open(t, "other"), named{name: "other"})
		defer other.Close(ctx)
		foreign := must(other.NewSession(ctx, nil))(t, "NewSession")
		before := ks.Calls()
		lock := func(name string, o *client.LockOptions) error {
			_, err := s.Lock(ctx, name, o)
			return err
		}
		session := func(ttl time.Duration) error {
			_, err := s.NewSession(ctx, &client.SessionOptions{TTL: ttl})
			return err
		}
		ops := make([]client.TxnOp, client.MaxTxnOps+1)
		for i := range ops {
			ops[i].Put = &client.TxnPut{Key: fmt.Sprint(i)}
		}
		for name, err := range map[string]error{
			"a lock without name":           lock("", nil),
			"a lock with a long name":       lock(strings.Repeat("x", 1025), nil),
			"a short TTL":                   lock("l", &client.LockOptions{TTL: time.Millisecond}),
			"a long TTL":                    session(client.MaxLeaseTTL + time.Second),
			"a negative TTL":                session(-time.Second),
			"a long delay":                  lock("l", &client.LockOptions{Delay: 25 * time.Hour}),
			"a session and a TTL":           lock("l", &client.LockOptions{Session: foreign, TTL: time.Minute}),
			"a session of another keyspace": lock("l", &client.LockOptions{Session: foreign}),
			"no permits":                    func() error { _, err := s.Semaphore(ctx, "l", 0, nil); return err }(),
			"too many operations":           func() error { _, err := s.Txn(ctx, &client.Txn{Then: ops}); return err }(),
			"no transaction":                func() error { _, err := s.Txn(ctx, nil); return err }(),
			"an empty pool":                 s.Allocator("p").Define(ctx, 2, 1),
			"a pool without name":           s.Allocator("").Remove(ctx),
			"At without Exact":              func() error { _, err := s.Allocator("p").Allocate(ctx, &client.AllocateOptions{At: 5}); return err }(),
			"an observer of no name":        func() error { _, err := s.Observe(ctx, ""); return err }(),
		} {
			if !errors.Is(err, client.ErrBadRequest) {
				t.Errorf("%s: got %v", name, err)
			}
		}
		if n := ks.Calls() - before; n != 0 {
			t.Errorf("%d calls were made", n)
		}
	})
}

func TestCloseEndsSessions(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s := client.NewStrong(ks, named{name: "k"})
		ctx := t.Context()
		var all []client.Held
		for i := range 10 {
			all = append(all, must(s.Lock(ctx, fmt.Sprint(i), &client.LockOptions{TTL: time.Minute}))(t, "Lock"))
		}
		for range 2 {
			if err := s.Close(ctx); err != nil {
				t.Fatal(err)
			}
		}
		for range ks.State().Leases {
			t.Error("a session is left")
		}
		for _, h := range all {
			if !isClosed(h.Lost()) {
				t.Error("a lock is left")
			}
		}
		if _, err := s.Lock(ctx, "l", nil); !errors.Is(err, client.ErrClosed) {
			t.Errorf("Lock of a closed handle: got %v", err)
		}
	})
}

// The keyspace remembers only the last 128 results per lane. A call that stays in
// flight while many others complete must still be deduplicated.
func TestManyInFlight(t *testing.T) {
	bubble(t, func(t *testing.T, ks *strongtest.Keyspace) {
		s, _ := open(t, ks)
		var slow atomic.Bool
		ks.SetFaults(nil, func(ctx context.Context, c *client.StrongCall) error {
			if c.Kind == client.CallTxn && c.Txn.Then[0].Put.Key == "slow" && slow.CompareAndSwap(false, true) {
				time.Sleep(3 * time.Second) // the call was applied, but its reply is lost
				return client.ErrUnknownOutcome
			}
			return nil
		})
		put := func(key string) error {
			_, err := s.Txn(t.Context(), &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: key}}}})
			return err
		}
		done := make(chan error)
		go func() { done <- put("slow") }()
		synctest.Wait()
		for range 300 {
			if err := put("quick"); err != nil {
				t.Fatal(err)
			}
		}
		if err := <-done; err != nil {
			t.Errorf("slow call: %v", err)
		}
		if e := ks.State().Get("slow"); e == nil || e.Version != 1 {
			t.Errorf("slow call: got %+v", e)
		}
	})
}
