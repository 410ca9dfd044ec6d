package node

import (
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// A server exports metrics of its Raft groups, under names that docs/reference/metrics.md lists.
func TestRaftGroupsAreMeasured(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		n := started(t, network, Config{Name: "s1", HTTP: "off", Durability: DurabilityMemory, Server: true, BootstrapServers: []string{"s1"}})
		if err := n.CreateKeyspace(t.Context(), client.KeyspaceSpec{Name: "locks", Mode: "strong"}); err != nil {
			t.Fatal(err)
		}
		families := gatherOwn(t, n)
		checkMetrics(t, families)
		values := make(map[string]float64)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				series := f.GetName()
				for _, label := range m.GetLabel() {
					series += " " + label.GetValue()
				}
				values[series] = m.GetGauge().GetValue()
			}
		}
		for _, name := range []string{"meshkv_raft_quorum _system", "meshkv_raft_leader _system"} {
			if values[name] != 1 {
				t.Errorf("%s is %v, want 1", name, values[name])
			}
		}
		for _, name := range []string{"meshkv_failure_tolerance", "meshkv_safe_to_stop", "meshkv_health_problems"} {
			if got, ok := values[name]; !ok || got != 0 {
				t.Errorf("%s of a single server is %v (exported: %v), want 0", name, got, ok)
			}
		}
		if _, ok := values["meshkv_strong_sessions locks"]; !ok {
			t.Errorf("meshkv_strong_sessions of keyspace locks is missing from %v", values)
		}
	})
}
