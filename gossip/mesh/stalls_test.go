package mesh

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

// However long an overload lasts, the connections that hang meanwhile do not count against peers.
func TestNoStallsWhileSheddingLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Mesh{roster: largeRoster(overlay.MaxComplete + 1), stalls: make(stalls)}
		m.roster.setWant([]string{"n1"})
		for range 2 * maxOverloadPeriod / time.Second {
			now := time.Now()
			m.roster.health.fired(now.Add(-lateThreshold), now)
			m.roster.tick(now, 0)
			m.noteStall("n1")
			time.Sleep(time.Second)
		}
		expect(t, "stalling", m.Stalling(), nil)
		expect(t, "unreliable", m.Unreliable(), nil)
	})
}

// Links hang when a machine loses power, which says nothing about its next process.
func TestRestartClearsStall(t *testing.T) {
	m := &Mesh{roster: testRoster("m", 5), stalls: make(stalls)}
	m.roster.updateMember(epoch, member("a", 1, StatusAlive))
	m.noteStall("a")
	expect(t, "unreliable after the stall", m.Unreliable(), []string{"a"})
	m.roster.updateMember(epoch, member("a", 2, StatusAlive))
	expect(t, "unreliable after the restart", m.Unreliable(), nil)
}
