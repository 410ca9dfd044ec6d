package consulbridge

import (
	"testing"

	"pgregory.net/rapid"

	"github.com/meshkv/meshkv/internal/endpoint/consulbridge/consulclient"
)

// An instance in maintenance is deregistered between the reads of the two lists, or a reload hides either
// list once. The instance never appears without its maintenance, and disappears only when it is gone.
func TestSettleKeepsDrainedInstanceDrained(t *testing.T) {
	services := map[string]consulclient.Service{"web": {ID: "web"}}
	checks := map[string]consulclient.Check{"drain": {ServiceID: "web"}}
	whole := snapshot{services, checks}
	partial := []snapshot{{services, nil}, {nil, checks}, {}}
	rapid.Check(t, func(t *rapid.T) {
		reads := []snapshot{whole}
		for range rapid.IntRange(0, 3).Draw(t, "reloads") {
			reads = append(reads, rapid.SampledFrom(partial).Draw(t, "during a reload"), whole)
		}
		registered := len(reads)
		reads = append(reads, rapid.SampledFrom(partial).Draw(t, "during the deregistration"), snapshot{}, snapshot{})
		var previous, published snapshot
		for i, s := range reads {
			previous, published = s, s.settle(previous, published)
			if listed := len(published.services) > 0; listed && len(published.checks) == 0 || !listed && i < registered {
				t.Fatalf("after read %d: got %v", i, published)
			}
		}
		if len(published.services)+len(published.checks) > 0 {
			t.Fatalf("at the end: got %v", published)
		}
	})
}
