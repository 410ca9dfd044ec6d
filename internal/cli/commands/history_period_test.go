//go:build integration

package commands

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// TestDefaultHistoryPeriods checks for how long a deleted value stays readable, as the README's limits state it.
// It is an integration test because a day of virtual time is too slow for "make test".
func TestDefaultHistoryPeriods(t *testing.T) {
	for mode, period := range map[string]time.Duration{"eventual": 24 * time.Hour, "strong": time.Hour} {
		t.Run(mode, func(t *testing.T) {
			runTestbed(t, func(t *testing.T, bed *testbed) {
				addr := "--addr=" + bed.startServer("host-1").http
				bed.must("keyspace", "create", "ks", "--mode", mode, "--timeout", "60s", addr)
				bed.must("put", "ks/password", "hunter2", addr)
				nodetest.Settle(2 * time.Second)
				at := "--at=" + time.Now().Format(time.RFC3339)
				nodetest.Settle(2 * time.Second)
				bed.must("del", "ks/password", addr)

				nodetest.Settle(period - time.Minute)
				bed.meshkv("get", "ks/password", at, addr).expect(t, codeOK, "hunter2")
				nodetest.Settle(2 * time.Minute)
				if r := bed.meshkv("get", "ks/password", at, addr); r.code == codeOK || !strings.Contains(r.stderr, "history") {
					t.Errorf("after %v: got %+v, want an error about the history", period, r)
				}
			})
		})
	}
}
