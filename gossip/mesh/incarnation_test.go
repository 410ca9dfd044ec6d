package mesh

import (
	"errors"
	"testing"
	"testing/synctest"
)

// When a running process changes its incarnation, all members learn it, over new links
// or by gossip, and none reports the process as failed.
func TestSetInc(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, d := c.startTrio(nil)
		a.Want([]string{"b"})
		d.Want([]string{"b"})
		a.until("no link to d", waitTimeout, func() bool { return a.links["d"] == nil })
		b.mu.Lock()
		former := b.links["d"]
		b.mu.Unlock()

		if err := d.SetInc(13); !errors.Is(err, ErrConfig) {
			t.Errorf("SetInc with the current incarnation: got %v, want ErrConfig", err)
		}
		if err := d.SetInc(20); err != nil {
			t.Fatal(err)
		}
		b.until("a link with the new incarnation", waitTimeout, func() bool {
			l := b.links["d"]
			return l != nil && l.Peer.Inc == 20
		})
		if former.Err() == nil {
			t.Error("the old link is still open")
		}
		for _, n := range []*node{a, b} {
			n.knows(waitTimeout, "d", 20)
			n.until("membership", waitTimeout, func() bool {
				n.Mesh.mu.Lock()
				defer n.Mesh.mu.Unlock()
				return n.roster.records["d"].member.Inc == 20
			})
			n.mu.Lock()
			for _, e := range n.events {
				if e.Name == "d" && e.Status == StatusFailed {
					t.Errorf("%s reported d as failed", n.self.name)
				}
			}
			n.mu.Unlock()
		}
		for _, m := range d.Members() {
			if m.Name == "d" && m.Inc != 20 {
				t.Errorf("d reports its own incarnation as %x", m.Inc)
			}
		}
	})
}
