package group_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
)

// A leader is partitioned with many uncommitted entries, just after its FSM has shrunk. The
// FSMs of the majority grow again, so the new leader has no snapshot to send. The old leader
// catches up although it has trimmed the entry after which the two logs diverge.
func TestPartitionedReplicaReclaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sizes, configs := make(map[string]*atomic.Uint64), make(map[string]group.Config)
		c := newCluster(t, 3, []string{"g"}, func(cfg *group.Config) {
			size := new(atomic.Uint64)
			size.Store(100 << 20)
			cfg.FSM = sizedFSM{cfg.FSM, size}
			sizes[cfg.ID], configs[cfg.ID] = size, *cfg
		})
		time.Sleep(40 * time.Second) // until the replicas have seen the peak size
		old := c.put("g", "a=1")
		c.waitConverged("g")

		c.isolate(old)
		sizes[old.id].Store(0)
		for i := range 30 {
			group.Apply(old.groups["g"], fmt.Appendf(nil, "lost%d=1", i))
		}
		c.put("g", "b=1", c.without(old)...)
		time.Sleep(90 * time.Second)
		c.heal(old)
		if got := c.waitConverged("g"); strings.Contains(got, "lost") {
			t.Errorf("got %q, want no uncommitted command", got)
		}

		for i := range 30 {
			c.put("g", fmt.Sprintf("k%d=1", i))
		}
		time.Sleep(90 * time.Second)
		if first, err := configs[old.id].Log.FirstIndex(); err != nil || first == 1 {
			t.Errorf("after the partition: the log starts at %d, %v, want it trimmed", first, err)
		}
	})
}
