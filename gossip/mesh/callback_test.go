package mesh

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// A node that advertises an address at which nobody answers hears that from its peers, and they know it, too.
func TestCallBackAtAWrongAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(3, nil)
		wrong := c.startAt(3, bornNow(3), meshPort, func(cfg *Config) { cfg.Advertise = "10.9.9.9:7950" }, nodes[0].Addr())
		wrong.until("its peers did not reach it", 20*time.Second, func() bool {
			return slices.Contains(wrong.NotReachedBy(), nameOf(0))
		})
		nodes[0].until("it is silent", relaysWithin, func() bool { return slices.Equal(nodes[0].Silent(), []string{nameOf(3)}) })
		for _, n := range nodes {
			if lost := n.NotReachedBy(); len(lost) > 0 {
				t.Errorf("%s advertises its own address, and %v did not reach it", n.self.name, lost)
			}
		}
	})
}
