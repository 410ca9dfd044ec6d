//go:build linux && integration

package plans

import "testing"

// TestLargeFaultPlan runs a cluster with a sparse topology, which is too slow for "make test-harness".
func TestLargeFaultPlan(t *testing.T) {
	checkPlan(t, parsePlan(t, "open servers=3 agents=16 partial=1 workloads=set fault/bridge fault/starved-all:3 fault/seed-only+agent+forever fault/starved:2+agent+forever"), runFaultPlan)
}
