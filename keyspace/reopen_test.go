package keyspace

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/storage"
)

// A replica that lost a cell is rebuilt, and anti-entropy restores the cell. Writes
// that only this replica had survive locally, on the peer and on disk. Keys deleted in
// the meantime stay deleted, and its ephemeral cells are still tracked.
func TestReopenAfterDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		store := withStore(t, p.a.env)
		for _, key := range []string{"lost", "kept", "deleted"} {
			put(t, p.a, key, "1", nil)
		}
		put(t, p.a, "bound", "1", &client.PutOptions{Ephemeral: true})
		p.run(3 * time.Second)
		p.a.mu.Lock()
		p.a.index.Remove(p.a.index.Top("lost"))
		p.a.mu.Unlock()
		p.run(16 * time.Minute)
		if !p.a.Damaged() || p.b.Damaged() {
			t.Fatalf("damaged: a %v, b %v", p.a.Damaged(), p.b.Damaged())
		}
		p.check("the peer", map[string]string{"kept": "1"})
		if got := get(t, p.b, "lost"); got != "1" {
			t.Fatal("the peer lost it, too")
		}
		p.cut()
		last := put(t, p.a, "alone", "2", nil)
		mustDelete(t, p.b, "deleted")

		former := p.a
		next, err := former.Reopen(p.now, former.ID())
		if err != nil {
			t.Fatal(err)
		}
		p.a = next
		if _, err := former.Put(t.Context(), "late", nil, nil); err == nil {
			t.Error("the old keyspace still accepts writes")
		}
		if v := put(t, p.a, "next", "3", &client.PutOptions{Durable: true}); v.Seq != last.Seq+1 {
			t.Errorf("got seq %d, want %d", v.Seq, last.Seq+1)
		}
		st, err := store.Load(t.Context())
		if err != nil || len(st.Keyspaces["ks"].Cells) != 5 {
			t.Fatalf("%d cells on disk, %v: want kept, deleted, bound, alone and next", len(st.Keyspaces["ks"].Cells), err)
		}
		p.link()
		p.run(30 * time.Second)
		p.check("after", map[string]string{
			"lost": "1", "kept": "1", "deleted": "", "bound": "1", "alone": "2", "next": "3",
		})
		if p.a.Damaged() || p.a.ephemerals.cells.Len() != 1 {
			t.Errorf("damaged %v, %d cells bound", p.a.Damaged(), p.a.ephemerals.cells.Len())
		}
		for _, l := range []gossip.LinkStats{p.a.Links()[0], p.b.Links()[0]} {
			if !l.InSync {
				t.Errorf("not in sync with %s", l.Peer)
			}
		}
	})
}

// batches is a store that records the keyspace names in each committed batch.
type batches struct {
	storage.Store
	names [][]string
}

func (b *batches) Commit(ctx context.Context, batch storage.Batch) error {
	var names []string
	for _, ks := range batch.Keyspaces {
		names = append(names, ks.Name)
	}
	b.names = append(b.names, names)
	return b.Store.Commit(ctx, batch)
}

// Writes to a provisional keyspace survive a crash at any point of Advance, because the
// old ID is deleted from the store in the same batch that creates the new one.
func TestAdvanceLosesNothingInBetween(t *testing.T) {
	env := testEnv()
	store := &batches{Store: storage.OpenMemory()}
	if _, err := store.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	env.Writer = storage.NewWriter(store, &storage.WriterOptions{Linger: -1})
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- env.Writer.Run(ctx) }()
	clock := crdt.NewClock()
	for inc := range crdt.Inc(50_000) { // a large clock widens the window for a race
		clock.Add(crdt.Span{Inc: inc + 1, Lo: 1, Hi: 1})
	}
	k := Open("ks", env, storage.KeyspaceState{Clock: clock}, time.Now())
	put(t, k, "k", "v", &client.PutOptions{Durable: true})
	next, err := k.Advance(time.Now(), "ks#1", true)
	if err != nil {
		t.Fatal(err)
	}
	put(t, next, "l", "v", &client.PutOptions{Durable: true})
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	for _, names := range store.names {
		if slices.Contains(names, "ks#1") {
			if !slices.Contains(names, "ks") {
				t.Errorf("batches of %v", store.names)
			}
			break
		}
	}
}
