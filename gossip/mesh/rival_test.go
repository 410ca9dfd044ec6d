package mesh

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A second process of a live name gives up at once, whichever of the two has the higher incarnation, and nobody takes it for
// the first.
func TestRivalGivesUp(t *testing.T) {
	t.Parallel()
	for name, inc := range map[string]uint64{"younger": 99, "older": 5} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t)
				a := c.start("a", 11, nil)
				b := c.start("b", 12, nil, a.Addr())
				meet(patience, a, b)
				twin := c.start("b", inc, nil, a.Addr())
				select {
				case err := <-twin.result:
					twin.result <- err
					if !errors.Is(err, ErrNameTaken) || !strings.Contains(err.Error(), b.Addr()) {
						t.Errorf("got %v", err)
					}
				case <-time.After(patience):
					t.Fatal("the twin goes on")
				}
				if met := b.Namesake(); met == nil || met.Addr != twin.Addr() {
					t.Errorf("the first one has met %v, want the twin at %s", met, twin.Addr())
				}
				a.mu.Lock()
				defer a.mu.Unlock()
				for _, m := range a.events {
					if m.Name == "b" && (m.Inc != 12 || m.Status != StatusAlive) {
						t.Errorf("a was shown %v", m)
					}
				}
			})
		})
	}
}

// Cut off for so long that another process has taken its name: the one that nobody has a link to any more gives up.
func TestRivalAfterACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(3, nil)
		meet(time.Minute, nodes...)
		cut := nodes[2]
		c.net.Isolate(nameOf(2))
		nodes[0].sees(time.Minute, StatusFailed, nameOf(2))
		successor := c.startAt(2, bornNow(2), 7960, func(cfg *Config) {
			cfg.Network, cfg.Bind = c.net.Host(nameOf(7)), c.addrOf(7, meshPort)
		}, nodes[0].Addr())
		meet(time.Minute, nodes[0], nodes[1], successor)
		c.net.Heal()
		select {
		case err := <-cut.result:
			cut.result <- err
			if !errors.Is(err, ErrNameTaken) || !strings.Contains(err.Error(), successor.Addr()) {
				t.Errorf("got %v", err)
			}
		case <-time.After(10 * time.Second):
			t.Fatal("two processes keep one name")
		}
		meet(time.Minute, nodes[0], nodes[1], successor)
	})
}

// Who dials the second process of a live name does not take that for a trouble with its own name.
func TestRivalIsDialed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		meet(patience, a, b)
		twin := c.start("b", 13, nil)
		_, err := a.dial(t.Context(), twin.Addr(), "", true)
		var refused *refusedError
		if !errors.As(err, &refused) || refused.code != refusedName {
			t.Errorf("got %v", err)
		}
	})
}

// A successor that starts elsewhere while the process before it still shuts down waits for its end.
func TestSuccessorWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.start("a", 11, nil)
		b := c.start("b", 12, nil, a.Addr())
		meet(patience, a, b)
		b.Ending()
		successor := c.start("b", 13, nil, a.Addr())
		b.until("the successor has asked twice", patience, func() bool { return b.Stats().LinksRefused > 1 })
		b.kill()
		meet(patience, a, successor)
	})
}
