package node_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/strong"
)

// A value of the maximum size can be written, listed and watched at every node,
// including one without a Raft replica, and reaches that node's mirror.
func TestLargestStrongValue(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		ctx := within(t, 2*time.Minute)
		servers, agent := strongCluster(t, cluster, "ks")
		value := make([]byte, strong.MaxValueBytes)
		rand.NewChaCha8([32]byte{1}).Read(value)
		for i, n := range append(servers, agent) {
			ks := open(t, n, "ks")
			key := fmt.Sprint("key", i)
			for range 2 { // the second event carries both the old and the new value
				if _, err := ks.Put(ctx, key, value, nil); err != nil {
					t.Fatalf("put at %s: %v", n.Name(), err)
				}
			}
			if _, err := ks.Put(ctx, key, append(value, 0), nil); !errors.Is(err, client.ErrTooLarge) {
				t.Fatalf("put of one byte more at %s: %v", n.Name(), err)
			}
		}
		for _, n := range append(servers, agent) {
			found := 0
			for e, err := range open(t, n, "ks").List(ctx, "", nil) {
				if err != nil || !bytes.Equal(e.Value, value) {
					t.Fatalf("list at %s: %d bytes, %v", n.Name(), len(e.Value), err)
				}
				found++
			}
			if found != 4 {
				t.Errorf("%d keys at %s", found, n.Name())
			}
			r, err := n.Node.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallStatus})
			if err != nil {
				t.Fatal(err)
			}
			r, err = n.Node.StrongCall(ctx, "ks", &client.StrongCall{Kind: client.CallEvents, Range: &client.TxnGet{End: "\x00"}, Revision: r.Revision})
			if err != nil || len(r.Changes) != 1 || !bytes.Equal(r.Changes[0].Prev.Value, value) || !bytes.Equal(r.Changes[0].Next.Value, value) {
				t.Fatalf("last event at %s: %d changes, %v", n.Name(), len(r.Changes), err)
			}
		}
		nodetest.Await(t, "the mirror has the values", func() bool {
			e, err := open(t, agent, "ks").Get(ctx, "key3", &client.GetOptions{Local: true})
			return err == nil && bytes.Equal(e.Value, value)
		})
	})
}
