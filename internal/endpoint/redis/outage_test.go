package redis_test

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// Without a quorum, a pipeline waits once, however long it is and in however many parts it
// arrives. That affects neither other databases nor later commands.
func TestPipelineWithoutQuorum(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		machines, addrs := formAgents(t, cluster, nodetest.Shape{Servers: 3})
		w := openWire(t, addrs[0], "SELECT 1", "SET n 0")
		nodetest.Settle(10 * time.Second)
		machines[1].Stop()
		machines[2].Stop()
		nodetest.Settle(10 * time.Second)

		began := time.Now()
		io.WriteString(w, "PING\r\nINCR n\r\nINCR n\r\n")
		if w.receives("PONG"); time.Since(began) > time.Second {
			t.Errorf("PONG took %v", time.Since(began))
		}
		const more = 3000 // exceeds the read buffer
		io.WriteString(w, strings.Repeat("INCR n\r\n", more)+"EVAL \"return redis.call('INCR','n')\" 0\r\n"+
			"MULTI\r\nINCR n\r\nEXEC\r\nSELECT 0\r\nINCR n\r\nSELECT 1\r\nGET n\r\n")
		refused := func(n int) {
			t.Helper()
			for range n {
				if got := w.read(); !strings.HasPrefix(got, "-CLUSTERDOWN no quorum") || time.Since(began) > 25*time.Second {
					t.Fatalf("got %q after %v, want CLUSTERDOWN after one wait", got, time.Since(began))
				}
			}
		}
		refused(2 + more + 1)
		w.receives("OK")
		w.receives("QUEUED")
		refused(1)
		w.receives("OK")
		w.receives("1")
		w.receives("OK")
		refused(1)

		machines[1].Start()
		w.expect("INCR n", "1")
	})
}
