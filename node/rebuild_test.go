package node

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Rebuilding a replica from a peer is invisible to clients. All values survive,
// including those that were not replicated yet, and sequence numbers continue.
func TestRebuildKeepsValues(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		nodes := startedAll(t, network, Config{HTTP: "off", DataDir: t.TempDir()}, Config{HTTP: "off", DataDir: t.TempDir()})
		ks := open(t, nodes[1], "ks")
		const keys = 50
		var last client.Version
		var err error
		for i := range keys {
			if last, err = ks.Put(t.Context(), fmt.Sprint("k", i), []byte("v"), nil); err != nil {
				t.Fatal(err)
			}
		}
		cells := func(n *Node) int {
			h := n.replicas.Get("ks")
			if h == nil || !h.Serves() {
				return -1
			}
			return h.Keyspace.Stats().Cells
		}
		await(t, "a link", func() bool { return cells(nodes[0]) == keys && nodes[1].replicas.Get("ks").Status().Reconciled() })

		former := nodes[1].replicas.Get("ks")
		nodes[1].replicas.Rebuild(time.Now(), former)
		now := nodes[1].replicas.Get("ks")
		if now == former || !former.Gone() {
			t.Fatal("the replica was not replaced")
		}
		v, err := ks.Put(t.Context(), "next", []byte("v"), nil)
		if err != nil || v.Inc != last.Inc || v.Seq != last.Seq+1 {
			t.Errorf("put: got %v, %v, after %v", v, err, last)
		}
		if _, err := ks.Get(t.Context(), "k7", nil); err != nil {
			t.Errorf("get during the initial sync: %v", err)
		}
		await(t, "both nodes have all keys", func() bool { return cells(nodes[0]) == keys+1 && cells(nodes[1]) == keys+1 })
		await(t, "the digests are equal", func() bool {
			a, err := nodes[0].replicas.Get("ks").Keyspace.Digest(t.Context())
			b, err2 := now.Keyspace.Digest(t.Context())
			a.Keyspace, b.Keyspace = "", ""
			return err == nil && err2 == nil && a == b
		})
		nodes[1].replicas.Rebuild(time.Now(), former) // already replaced, so this has no effect
		if nodes[1].replicas.Get("ks") != now {
			t.Error("the replica was rebuilt twice")
		}
	})
}

// Calls that run concurrently with a rebuild do not fail.
func TestRebuildDuringCalls(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "n", HTTP: "off", DataDir: t.TempDir()})
		ks := open(t, n, "ks")
		until, end := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		defer calls.Wait()
		defer end()
		const callsPerRebuild = 500 // without a limit, the callers can outrun the disk, and are rejected
		progress := map[string]chan struct{}{"a": make(chan struct{}, 1), "b": make(chan struct{}, 1)}
		for key, called := range progress {
			calls.Go(func() {
				defer end()
				for i := 1; until.Err() == nil; i++ {
					_, perr := ks.Put(t.Context(), key, []byte("v"), nil)
					if _, err := ks.Get(t.Context(), key, nil); perr != nil || err != nil {
						t.Errorf("put: %v; get: %v", perr, err)
						return
					}
					if i%callsPerRebuild == 0 {
						select {
						case called <- struct{}{}:
						case <-until.Done():
						}
					}
				}
			})
		}
		for range 30 {
			// A call gives up after three attempts. Waiting for every caller lets at
			// most two rebuilds overlap one call. A real node rebuilds far less often.
			for _, called := range progress {
				select {
				case <-called:
				case <-until.Done():
					return
				}
			}
			n.replicas.Rebuild(time.Now(), n.replicas.Get("ks"))
			n.replicas.Reassess()
		}
	})
}
