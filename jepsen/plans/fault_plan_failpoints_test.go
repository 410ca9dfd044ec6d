//go:build linux && failpoints

package plans

import (
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// unreachedFailpoints holds the prefixes of the failpoints that fault plans need not reach.
var unreachedFailpoints = []string{
	// These need more data or time than a plan has.
	"storage.compaction.", "raftlog.segment.after-seal", "raftlog.clean.", "raft.snapshot.", "raft.restore.",
	// No step recovers a lost majority or leaves a keyspace.
	"host.recovery.", "node.leave.",
	// Few plans reach these.
	"replica.compact.", "host.discard.", "raft.transfer.",
}

// TestFaultPlansReachFailpoints runs 500 consecutive seeds, or those of -operator.seeds, and
// checks that rare code ran. It arms no failpoint.
func TestFaultPlansReachFailpoints(t *testing.T) {
	first := tier.Seed(t)
	last := first + 499
	if *operatorSeeds != "" {
		first, last = parseSeeds(t)
	} else {
		tier.RequireLong(t)
	}
	checkFaultSeeds(t, first, last)
	reached := 0
	for _, p := range failpoint.Points {
		hits := failpoint.Hits(p.Name)
		t.Logf("%s: %d hits", p.Name, hits)
		if hits > 0 {
			reached++
		} else if !slices.ContainsFunc(unreachedFailpoints, func(prefix string) bool { return strings.HasPrefix(p.Name, prefix) }) {
			t.Errorf("no plan reached the failpoint %s, where %s", p.Name, p.Where)
		}
	}
	t.Logf("the plans reached %d of %d failpoints", reached, len(failpoint.Points))
}
