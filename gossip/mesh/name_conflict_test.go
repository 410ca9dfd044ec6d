package mesh

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A second process with a live member's name exits promptly, whichever has the higher
// incarnation, and peers never mistake it for the first.
func TestDuplicateNameExits(t *testing.T) {
	t.Parallel()
	for name, inc := range map[string]uint64{"younger": 99, "older": 5} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				a, b := c.startPair(nil)
				twin := c.start("b", inc, nil, a.Addr())
				twin.losesNameTo(waitTimeout, b)
				if met := b.Namesake(); met == nil || met.Addr != twin.Addr() {
					t.Errorf("Namesake() = %v, want the twin at %s", met, twin.Addr())
				}
				a.mu.Lock()
				defer a.mu.Unlock()
				for _, m := range a.events {
					if m.Name == "b" && (m.Inc != 12 || m.Status != StatusAlive) {
						t.Errorf("a received the event %v", m)
					}
				}
			})
		})
	}
}

// A process is partitioned for so long that another takes its name. After the partition
// heals, the process without links exits.
func TestNameConflictAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(3, nil)
		waitFullMesh(time.Minute, nodes...)
		cut := nodes[2]
		c.net.Isolate(nameOf(2))
		nodes[0].sees(time.Minute, StatusFailed, nameOf(2))
		successor := c.startAt(2, incNow(2), 7960, func(cfg *Config) {
			cfg.Network, cfg.Bind = c.net.Host(nameOf(7)), c.addrOf(7, meshPort)
		}, nodes[0].Addr())
		waitFullMesh(time.Minute, nodes[0], nodes[1], successor)
		c.net.Heal()
		cut.losesNameTo(10*time.Second, successor)
		waitFullMesh(time.Minute, nodes[0], nodes[1], successor)
	})
}

// A node that dials the second process with a live member's name does not conclude that
// its own name is taken.
func TestDialingDuplicateName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, _ := c.startPair(nil)
		twin := c.start("b", 13, nil)
		_, err := a.dial(t.Context(), twin.Addr(), "", true)
		var refused *refusedError
		if !errors.As(err, &refused) || refused.code != refusedName {
			t.Errorf("got %v", err)
		}
	})
}

// A successor that starts at another address while its predecessor is shutting down
// waits for the predecessor to exit.
func TestSuccessorWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b := c.startPair(nil)
		b.Ending()
		successor := c.start("b", 13, nil, a.Addr())
		b.until("the successor has retried", waitTimeout, func() bool { return b.Stats().LinksRefused > 1 })
		b.kill()
		waitFullMesh(waitTimeout, a, successor)
	})
}
