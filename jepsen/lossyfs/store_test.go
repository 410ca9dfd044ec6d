//go:build linux && integration

package lossyfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
)

// After a failed fsync, the page cache holds data that is marked clean but is not on
// disk. A reopened store must not rely on that data. Otherwise a power loss would
// remove cells that the store has already returned, and those committed after them.
func TestStoreAfterFailedSync(t *testing.T) {
	m := start(t)
	rng := rand.New(rand.NewPCG(1, 1))
	dir := filepath.Join(m.Dir, "store")
	seq := uint64(0)
	next := func() uint64 { seq++; return seq }
	commit := func(s storage.Store, seq uint64) error {
		dot := crdt.Dot{Inc: 1, Seq: seq}
		c := &crdt.Cell{Key: fmt.Sprint(seq), Kind: crdt.KindRegister, Dot: dot, HLC: crdt.HLC(seq), Value: bytes.Repeat([]byte{1}, 5*pageSize)}
		return s.Commit(context.Background(), storage.Batch{Keyspaces: []storage.KeyspaceBatch{{Name: "k", Put: []*crdt.Cell{c}}}})
	}
	open := func() (storage.Store, int) {
		t.Helper()
		s, err := storage.Open(dir, &storage.Options{CheckpointBytes: 100 << 10})
		if err != nil {
			t.Fatal(err)
		}
		st, err := s.Load(t.Context())
		if err != nil {
			t.Fatal(errors.Join(err, s.Close()))
		}
		return s, len(st.Keyspaces["k"].Cells)
	}
	for round := range tier.Size(12, 100) {
		s, _ := open()
		for range rng.IntN(20) {
			if err := commit(s, next()); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.SetFaults(Faults{FailSyncs: true}); err != nil { // hits either the log or a checkpoint
			t.Fatal(err)
		}
		for err := error(nil); err == nil; {
			err = commit(s, next())
		}
		_ = s.Close()
		if err := m.SetFaults(Faults{}); err != nil {
			t.Fatal(err)
		}
		s, loaded := open()
		more := rng.IntN(3)
		for range more {
			if err := commit(s, next()); err != nil {
				t.Fatal(err)
			}
		}
		_ = s.Close()
		if _, err := m.PowerLoss(Loss{}); err != nil {
			t.Fatal(err)
		}
		s, kept := open()
		_ = s.Close()
		if kept != loaded+more {
			t.Fatalf("round %d: loaded %d cells and committed %d more, but %d survived the power loss", round, loaded, more, kept)
		}
	}
}
