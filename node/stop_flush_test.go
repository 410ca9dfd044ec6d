package node_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node without a disk delivers its last acknowledged writes to its peer during a
// graceful stop, even if the peer keeps sending it writes.
func TestLastWriteOfANodeThatStops(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		b := startInMemory(cluster, node.Config{Name: "b"})
		ks := open(t, b, "ks")
		mustPut(t, ks, "first", "1", nil)
		for round := range 5 {
			a := startInMemory(cluster, node.Config{Name: fmt.Sprint("a", round), Join: []string{b.Node.MeshAddr()}})
			nodetest.AwaitConverged(t, "ks", a, b)
			done := make(chan struct{})
			var writers sync.WaitGroup
			for w := range 2 {
				writers.Go(func() {
					for i := 0; ; i++ {
						select {
						case <-done:
							return
						case <-time.After(nodetest.Latency):
							if _, err := ks.Put(t.Context(), fmt.Sprint(w, i%100), []byte("busy"), nil); err != nil {
								t.Error(err)
								return
							}
						}
					}
				})
			}
			last := fmt.Sprint("last", round)
			theirs := open(t, a, "ks")
			large := strings.Repeat("x", 60<<10) // the peer takes longer to read these than the network takes to deliver them
			for i := range 50 {
				mustPut(t, theirs, fmt.Sprint("large", i), large, nil)
			}
			mustPut(t, theirs, last, "1", nil)
			a.Stop()
			close(done)
			writers.Wait()
			if v := value(ks, last); v != "1" {
				t.Errorf("round %d: %s", round, v)
			}
		}
	})
}
