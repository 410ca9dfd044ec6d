package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// acknowledged, which decides by sorting whether a write is released, agrees with a
// naive count of the members that have the write.
func TestAcknowledgedAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		owners := NewOwners()
		names := []string{"a", "b", "c", "d", "e"}
		for inc := crdt.Inc(1); inc <= 8; inc++ { // some members have two incarnations
			owners.Set(inc, Owner{Name: names[int(inc)%5]})
		}
		members := slices.Sorted(slices.Values(rapid.SliceOfDistinct(rapid.SampledFrom(names), rapid.ID).Draw(t, "members")))
		var rows []gossip.Ack
		for _, inc := range rapid.SliceOfDistinct(rapid.Uint64Range(1, 9), rapid.ID).Draw(t, "rows") { // incarnation 9 belongs to no member
			applied := rapid.Uint64Range(0, 5).Draw(t, "applied")
			rows = append(rows, gossip.Ack{Member: crdt.Inc(inc), Applied: applied, Synced: rapid.Uint64Range(0, applied).Draw(t, "synced")})
		}
		durable := rapid.Bool().Draw(t, "durable")
		need := rapid.IntRange(1, 6).Draw(t, "need")
		seq := rapid.Uint64Range(1, 6).Draw(t, "seq")

		have := map[string]bool{"a": true} // the writer
		for _, row := range rows {
			up := row.Applied
			if durable {
				up = row.Synced
			}
			if name := owners.Name(row.Member); up >= seq && slices.Contains(members, name) {
				have[name] = true
			}
		}
		got := seq <= acknowledged(rows, owners, "a", members, durable, need)
		if want := len(have) >= need; got != want {
			t.Fatalf("acknowledged: %v, want %v: %v have it", got, want, have)
		}
		s := newAckTracker()
		w := s.add(crdt.Dot{Inc: 1, Seq: seq}, concern{client.AckPolicy(need), durable})
		s.setAcks(1, rows)
		if n := s.count(w, owners, "a", members); n != len(have) {
			t.Fatalf("%d counted, want %d", n, len(have))
		}
	})
}

// A slowStore blocks each commit until it receives from gate.
type slowStore struct {
	storage.Store
	gate chan struct{}
}

func (s slowStore) Commit(ctx context.Context, b storage.Batch) error {
	select {
	case <-s.gate:
	case <-ctx.Done():
		return ctx.Err()
	}
	return s.Store.Commit(ctx, b)
}

// A trio is three replicas of one keyspace in a synctest bubble. The test releases the
// disk commits of the second and third node manually.
type trio struct {
	t       *testing.T
	nodes   []*Keyspace
	gates   []chan struct{}
	members atomic.Pointer[[]string] // nil if the member list is unknown
	cut     [3]atomic.Bool
	wake    chan struct{}
}

type trioWaker struct{ wake chan struct{} }

func (w trioWaker) Wake(string, gossip.PeerID) {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func newTrio(t *testing.T) *trio {
	tr := &trio{t: t, wake: make(chan struct{}, 1)}
	tr.members.Store(&[]string{"n0", "n1", "n2"})
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	owners := NewOwners()
	for i := range 3 {
		owners.Set(crdt.Inc(i+1)<<22, Owner{Name: fmt.Sprint("n", i), State: crdt.OwnerAlive})
	}
	for i := range 3 {
		env := testEnv()
		env.Name, env.Inc, env.Owners = fmt.Sprint("n", i), crdt.Inc(i+1)<<22, owners
		env.Self, env.Waker = gossip.PeerID(env.Name), trioWaker{tr.wake}
		env.Members = func(string) ([]string, bool) {
			if m := tr.members.Load(); m != nil {
				return *m, true
			}
			return nil, false
		}
		store := slowStore{storage.OpenMemory(), make(chan struct{})}
		if i == 0 {
			close(store.gate)
		}
		if _, err := store.Load(ctx); err != nil {
			t.Fatal(err)
		}
		env.Writer = storage.NewWriter(store, nil)
		env.Syncer = NewSyncer(env.Writer)
		env.Clock = NewClock(crdt.HLCAt(time.Now().Add(time.Hour).UnixMilli()))
		tr.gates = append(tr.gates, store.gate)
		tr.nodes = append(tr.nodes, Open("ks", env, storage.KeyspaceState{}, time.Now()))
		running.Go(func() { _ = env.Writer.Run(ctx) }) // the error on shutdown, with commits still blocked, is expected
		running.Go(func() { env.Syncer.Run(ctx) })
	}
	for i, a := range tr.nodes {
		for j := range tr.nodes {
			if i != j {
				a.LinkUp(time.Now(), gossip.PeerID(fmt.Sprint("n", j)), gossip.RoleDirect)
			}
		}
	}
	running.Go(func() {
		for {
			select {
			case <-tr.wake:
				tr.move()
			case <-time.After(50 * time.Millisecond):
				for _, k := range tr.nodes {
					k.Tick(time.Now())
				}
				tr.move()
			case <-ctx.Done():
				for _, gate := range tr.gates[1:] {
					close(gate)
				}
				return
			}
		}
	})
	return tr
}

// move delivers all frames, except those from or to partitioned nodes.
func (tr *trio) move() {
	for moved := true; moved; {
		moved = false
		for i, a := range tr.nodes {
			for j, b := range tr.nodes {
				if i == j || tr.cut[i].Load() || tr.cut[j].Load() {
					continue
				}
				if frame, ok := a.NextFrame(time.Now(), gossip.PeerID(fmt.Sprint("n", j)), nil, 64<<10); ok {
					moved = true
					if err := b.Step(time.Now(), gossip.PeerID(fmt.Sprint("n", i)), frame); err != nil {
						tr.t.Error(err)
					}
				}
			}
		}
	}
}

// put writes in the background.
func (tr *trio) put(d time.Duration, key string, o client.PutOptions) <-chan error {
	done := make(chan error, 1)
	ctx, cancel := context.WithTimeout(context.Background(), d)
	go func() {
		defer cancel()
		_, err := tr.nodes[0].Put(ctx, key, []byte("v"), &o)
		done <- err
	}()
	synctest.Wait()
	return done
}

func (tr *trio) ended(done <-chan error) (err error, ended bool) {
	synctest.Wait()
	select {
	case err := <-done:
		return err, true
	default:
		return nil, false
	}
}

func TestDurableWriteConcern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		quorum := tr.put(time.Minute, "q", client.PutOptions{Acks: client.AcksQuorum, Durable: true})
		all := tr.put(time.Minute, "a", client.PutOptions{Acks: 3, Durable: true})
		memory := tr.put(time.Minute, "m", client.PutOptions{Acks: client.AcksAll})
		time.Sleep(time.Second)
		if err, ended := tr.ended(memory); !ended || err != nil {
			t.Fatalf("applied by all: %v, %v", ended, err)
		}
		if _, ended := tr.ended(quorum); ended {
			t.Fatal("acknowledged as durable before any other disk had the write")
		}
		for range 3 { // release every commit that may be pending
			select {
			case tr.gates[1] <- struct{}{}:
			case <-time.After(time.Second):
			}
		}
		if err, ended := tr.ended(quorum); !ended || err != nil {
			t.Fatalf("on two of three disks: %v, %v", ended, err)
		}
		if _, ended := tr.ended(all); ended {
			t.Fatal("acknowledged by three, and is on two disks")
		}
		for range 3 {
			select {
			case tr.gates[2] <- struct{}{}:
			case <-time.After(time.Second):
			}
		}
		if err, ended := tr.ended(all); !ended || err != nil {
			t.Fatalf("on three disks: %v, %v", ended, err)
		}
	})
}

// A write that changes nothing waits for the node's earlier writes, whether or not the
// members have acknowledged them before.
func TestConcernOfWriteWithoutEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		remove := func() error {
			_, err := tr.nodes[0].Delete(t.Context(), "k", &client.DeleteOptions{Acks: client.AcksAll})
			return err
		}
		if err := <-tr.put(time.Minute, "k", client.PutOptions{Acks: client.AcksAll}); err != nil {
			t.Fatal(err)
		}
		tr.cut[2].Store(true)
		for i := range 2 {
			if c, ok := errors.AsType[*client.WriteConcernError](remove()); !ok || c.Acked != 2 {
				t.Errorf("delete %d during a partition: got %v, want 2 of 3 acknowledgements", i, c)
			}
		}
		tr.cut[2].Store(false)
		for i := range 2 {
			if err := remove(); err != nil {
				t.Errorf("delete %d after the partition: %v", i, err)
			}
		}
	})
}

func TestConcernNotMet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		tr.cut[2].Store(true)
		begun := time.Now()
		done := tr.put(10*time.Second, "k", client.PutOptions{Acks: client.AcksAll})
		err := <-done
		var c *client.WriteConcernError
		if !errors.As(err, &c) || c.Acked != 2 || c.Want != 3 {
			t.Fatalf("all of two: %v", err)
		}
		if took := time.Since(begun); took != 10*time.Second-ackMarginMax {
			t.Errorf("answered after %s", took)
		}
		if got := get(t, tr.nodes[1], "k"); got != "v" {
			t.Errorf("the write was rolled back: %q", got)
		}
		if tr.nodes[0].acks.len() > 0 {
			t.Error("the write is still registered as waiting")
		}

		// After the unreachable member is reaped, acks=all needs only the remaining
		// ones.
		done = tr.put(10*time.Second, "l", client.PutOptions{Acks: client.AcksAll})
		time.Sleep(time.Second)
		tr.members.Store(&[]string{"n0", "n1"})
		time.Sleep(time.Second)
		if err, ended := tr.ended(done); !ended || err != nil {
			t.Errorf("all that are left: %v, %v", ended, err)
		}

		// The member list is unknown.
		tr.members.Store(nil)
		if err := <-tr.put(time.Second, "m", client.PutOptions{Acks: client.AcksQuorum}); !errors.As(err, &c) || c.Want != 0 {
			t.Errorf("members are not known: %v", err)
		}
		tr.members.Store(&[]string{"n0", "n1"})
		if err := <-tr.put(time.Second, "n", client.PutOptions{Acks: 3}); !errors.Is(err, client.ErrBadRequest) || get(t, tr.nodes[0], "n") != "" {
			t.Errorf("3 of 2: %v", err)
		}
		if err := <-tr.put(time.Second, "n", client.PutOptions{Acks: -7}); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("no policy: %v", err)
		}

		// The keyspace is closed while a write is waiting.
		tr.cut[1].Store(true)
		done = tr.put(time.Minute, "o", client.PutOptions{Acks: client.AcksAll})
		tr.nodes[0].Close()
		if err, ended := tr.ended(done); !ended || !errors.Is(err, client.ErrWriteConcern) {
			t.Errorf("the keyspace was closed: %v, %v", ended, err)
		}
	})
}

// Hundreds of writes wait concurrently, and their acknowledgements are batched.
func TestConcurrentWriteConcerns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newTrio(t)
		var wg sync.WaitGroup
		for i := range 500 {
			wg.Go(func() {
				if _, err := tr.nodes[0].Put(t.Context(), fmt.Sprint(i), nil, &client.PutOptions{Acks: client.AckPolicy(-i % 3)}); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		k := tr.nodes[1]
		k.mu.Lock()
		defer k.mu.Unlock()
		if st := k.rep.Stats(); st.AcksSent > 500 {
			t.Errorf("%d acknowledgements", st.AcksSent)
		}
	})
}
