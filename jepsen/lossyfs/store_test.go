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
	"github.com/meshkv/meshkv/internal/tier"
	"github.com/meshkv/meshkv/storage"
)

// After an fsync that failed, the kernel has what it did not write, and says that it is written. A store that is opened again must not
// believe it: else the power takes what the store has shown, and what came after it.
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
		if err := m.SetFaults(Faults{FailSyncs: true}); err != nil { // in the log or in a checkpoint
			t.Fatal(err)
		}
		for err := error(nil); err == nil; {
			err = commit(s, next())
		}
		_ = s.Close()
		if err := m.SetFaults(Faults{}); err != nil {
			t.Fatal(err)
		}
		s, shown := open()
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
		if kept != shown+more {
			t.Fatalf("round %d: %d cells were there, %d more were committed, and the power left %d", round, shown, more, kept)
		}
	}
}
