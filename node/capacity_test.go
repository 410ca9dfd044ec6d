package node

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/node/internal/capacity"
)

// When free disk space falls below the reserve, writes that add data fail with ErrFull, but
// reads and deletes succeed.
func TestLowDiskSpace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "s", HTTP: "off", DataDir: t.TempDir(), Server: true, BootstrapServers: []string{"s"}})
		ctx := t.Context()
		createStrong(t, n, "strong")
		var free, pending atomic.Int64 // the status reporter reads them too
		free.Store(capacity.DiskReserve)
		synctest.Wait() // the status reporter reads these fields
		n.capacity.Disk.Stat = func(string) (int64, int64) { return free.Load(), 1 << 40 }
		n.capacity.Disk.Pending = pending.Load
		for _, name := range []string{"strong", "eventual"} {
			ks := open(t, n, name)
			put := func(want error) {
				t.Helper()
				n.capacity.Invalidate()
				if _, err := ks.Put(ctx, "key", []byte("value"), nil); !errors.Is(err, want) {
					t.Errorf("%s: put with %d bytes free: %v, want %v", name, free.Load(), err, want)
				}
			}
			put(nil)
			free.Add(-1)
			put(client.ErrFull)
			if _, err := ks.Get(ctx, "key", nil); err != nil {
				t.Errorf("%s: get: %v", name, err)
			}
			if d, err := ks.Delete(ctx, "key", nil); err != nil || !d.Deleted {
				t.Errorf("%s: delete: %+v, %v", name, d, err)
			}
			free.Add(1)
			put(nil)
			pending.Add(1)
			put(client.ErrFull)
			pending.Add(-1)
		}
		free.Store(0)
		n.capacity.Invalidate()
		s, err := n.Strong(ctx, "strong")
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Put: &client.TxnPut{Key: "key"}}}}); !errors.Is(err, client.ErrFull) {
			t.Errorf("a transaction that puts: %v", err)
		}
		if _, err := s.Txn(ctx, &client.Txn{Then: []client.TxnOp{{Delete: &client.TxnDelete{Key: "key"}}}}); err != nil {
			t.Errorf("a transaction that deletes: %v", err)
		}
		if len(n.Warnings()) == 0 {
			t.Error("no warning")
		}
	})
}

// While memory use is at three quarters of the limit or more, writes that add data fail with
// ErrFull, but reads, deletes and replication succeed.
func TestMemoryLimit(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "s", HTTP: "off", DataDir: t.TempDir(), Server: true, BootstrapServers: []string{"s"}, MaxMemory: 1 << 40})
		other := started(t, network, Config{Name: "other", HTTP: "off", Join: []string{n.MeshAddr()}})
		ctx := t.Context()
		createStrong(t, n, "strong")
		const threshold = 1 << 40 / 4 * 3
		for _, name := range []string{"strong", "eventual"} {
			ks := open(t, n, name)
			put := func(inUse int64, want error) {
				t.Helper()
				synctest.Wait() // the status reporter reads this field
				n.capacity.Memory.InUse = func() int64 { return inUse }
				n.capacity.Invalidate()
				if _, err := ks.Put(ctx, "key", []byte("value"), nil); !errors.Is(err, want) {
					t.Errorf("%s: put with %d bytes in use: %v, want %v", name, inUse, err, want)
				}
			}
			put(threshold-1, nil)
			put(threshold, client.ErrFull)
			if _, err := ks.Get(ctx, "key", nil); err != nil {
				t.Errorf("%s: get: %v", name, err)
			}
			if d, err := ks.Delete(ctx, "key", nil); err != nil || !d.Deleted {
				t.Errorf("%s: delete: %+v, %v", name, d, err)
			}
			n.SetMaxMemory(1 << 41)
			put(threshold, nil)
			n.SetMaxMemory(1 << 40)
		}
		n.capacity.Invalidate()
		st, err := n.Status(ctx)
		if err != nil || len(st.Warnings) != 1 || st.Diagnosis.Causes[0] != "memory" || st.Diagnosis.MaxMemory != 1<<40 {
			t.Errorf("status: %v, warnings %q, diagnosis %+v", err, st.Warnings, st.Diagnosis)
		}
		if p := st.Problems(); len(p) != 1 || p[0].Code != "memory" || p[0].Fix != "delete some data, or raise the limit" || st.Warnings[0] != p[0].Cause+"; "+p[0].Fix {
			t.Errorf("got the problems %#v for the warnings %q", p, st.Warnings)
		}

		// Writes from other nodes are still replicated.
		at := open(t, other, "eventual")
		here := open(t, n, "eventual")
		w, err := here.Watch(ctx, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()
		if _, err := at.Put(ctx, "theirs", []byte("value"), nil); err != nil {
			t.Fatal(err)
		}
		for ev, err := w.Next(ctx); ev.Entry.Key != "theirs"; ev, err = w.Next(ctx) {
			if err != nil {
				t.Fatal(err)
			}
		}
	})
}
