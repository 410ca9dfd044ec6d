package storage

import (
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

// A store keeps format 1, which older releases can open, until its first annotation.
func TestFormatRisesWithFirstAnnotation(t *testing.T) {
	dir := t.TempDir()
	value := &crdt.Cell{Key: "k", Kind: crdt.KindRegister, Dot: crdt.Dot{Inc: 1, Seq: 1}}
	expiry := &crdt.Cell{Key: "k", Path: "x", Kind: crdt.KindExpiry, Flags: crdt.FlagAnnotation, Dot: crdt.Dot{Inc: 1, Seq: 2}}
	later := &crdt.Cell{Key: "l", Kind: crdt.KindRegister, Dot: crdt.Dot{Inc: 1, Seq: 3}}
	for i, step := range []struct {
		put  *crdt.Cell
		want uint32
	}{{value, formatVersion}, {expiry, annotatedFormat}, {later, annotatedFormat}} {
		s, err := Open(dir, nil)
		if err != nil {
			t.Fatal(err)
		}
		st, err := s.Load(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if got := len(st.Keyspaces["ks"].Cells); got != i {
			t.Errorf("step %d: loaded %d cells", i, got)
		}
		if err := s.Commit(t.Context(), Batch{Keyspaces: []KeyspaceBatch{{Name: "ks", Put: []*crdt.Cell{step.put}}}}); err != nil {
			t.Fatal(err)
		}
		if got := StoredFormat(t, s); got != step.want {
			t.Errorf("step %d: format %d, want %d", i, got, step.want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}
