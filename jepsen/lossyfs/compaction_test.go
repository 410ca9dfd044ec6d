//go:build linux && integration

package lossyfs

import (
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// A compactionHook receives a store's log messages. It reports the end of a compaction, and
// lets a test inject a fault just before one starts.
type compactionHook struct {
	afterCheckpoint func()
	ended           chan struct{}
}

func (h *compactionHook) Write(line []byte) (int, error) {
	switch text := string(line); {
	case strings.Contains(text, "checkpoint done"):
		h.afterCheckpoint()
	case strings.Contains(text, "compact"):
		wait.Notify(h.ended)
	}
	return len(line), nil
}

// A compaction, whether it completes or finds the disk full, loses nothing in a power loss.
// The store accepts commits after it.
func TestPowerLossAfterCompaction(t *testing.T) {
	m := start(t)
	for _, full := range []bool{false, true} {
		dir, model := filepath.Join(m.Dir, map[bool]string{false: "roomy", true: "full"}[full]), storagetest.NewModel()
		commit := func(s storage.Store, kb storage.KeyspaceBatch) {
			t.Helper()
			b := storage.Batch{Keyspaces: []storage.KeyspaceBatch{kb}}
			if err := s.Commit(t.Context(), b); err != nil {
				t.Fatal(err)
			}
			model.Apply(b)
		}
		open := func(o *storage.Options) storage.Store {
			t.Helper()
			s, err := storage.Open(dir, o)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = s.Close() })
			st, err := s.Load(t.Context())
			if err == nil {
				err = model.Check(st)
			}
			if err != nil {
				t.Fatalf("full %v: %v", full, err)
			}
			return s
		}
		await := func(c <-chan struct{}, what string) {
			t.Helper()
			select {
			case <-c:
			case <-time.After(time.Minute):
				t.Fatalf("full %v: timed out waiting for %s", full, what)
			}
		}
		checkpointed, checkpoints := make(chan struct{}, 1), 0
		hook := &compactionHook{ended: make(chan struct{}, 1), afterCheckpoint: func() {
			if checkpoints++; full && checkpoints == 2 {
				st, err := m.Stats()
				if err == nil {
					err = m.SetFaults(Faults{Capacity: st.Bytes + 64<<10})
				}
				if err != nil {
					t.Error(err)
				}
			}
			wait.Notify(checkpointed)
		}}
		s := open(&storage.Options{CheckpointIdle: 20 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(hook, &slog.HandlerOptions{Level: slog.LevelDebug}))})
		put, drop := storage.KeyspaceBatch{Name: "k"}, storage.KeyspaceBatch{Name: "k"}
		for seq := uint64(1); seq <= 400; seq++ {
			put.Put = append(put.Put, storagetest.Cell(1, seq, "k", strings.Repeat("v", 8000)))
			if seq%10 != 0 {
				drop.Drop = append(drop.Drop, crdt.Dot{Inc: 1, Seq: seq})
			}
		}
		commit(s, put)
		await(checkpointed, "a checkpoint")
		commit(s, drop)
		await(hook.ended, "a compaction")
		if got := s.Stats().Compactions; (got == 0) != full {
			t.Errorf("full %v: got %d compactions", full, got)
		}
		commit(s, storage.KeyspaceBatch{Name: "k", Put: []*crdt.Cell{storagetest.Cell(2, 1, "later", "v")}})
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		if err := m.SetFaults(Faults{}); err != nil {
			t.Fatal(err)
		}
		if _, err := m.PowerLoss(Loss{}); err != nil {
			t.Fatal(err)
		}
		if err := open(nil).Close(); err != nil {
			t.Fatal(err)
		}
	}
}
