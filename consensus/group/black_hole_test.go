package group_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Heartbeats and votes pass through an MTU black hole, but large log entries do not.
func TestLeaderBehindBlackHoleStepsDown(t *testing.T) {
	large := "b=" + strings.Repeat("x", 2000)
	for name, test := range map[string]struct {
		voters, behind int // the leader is the first of the voters behind the black hole
		idle           bool
		within         time.Duration
	}{
		"busy leader":        {voters: 3, behind: 1, within: 10 * time.Second},
		"idle leader":        {voters: 3, behind: 1, idle: true, within: 25 * time.Second},
		"two of five voters": {voters: 5, behind: 2, within: 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCoalescingCluster(t, test.voters, []string{"g"}, nil)
				defer c.network.Heal() // Close waits for proposals
				old := c.put("g", "a=1")
				time.Sleep(5 * time.Second)
				behind, healthy := append([]*node{old}, c.without(old)[:test.behind-1]...), c.without(old)[test.behind-1:]
				for _, a := range behind {
					for _, b := range healthy {
						c.network.SetMTU(testnet.Route{From: a.id, To: b.id}, 1400)
						c.network.SetMTU(testnet.Route{From: b.id, To: a.id}, 1400)
					}
				}
				start := time.Now()
				if !test.idle {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					defer cancel()
					_, _ = old.groups["g"].Propose(ctx, []byte(large))
				}
				g := c.put("g", large, healthy...).groups["g"]
				if took := time.Since(start); took > test.within {
					t.Errorf("writes resumed after %v, want at most %v", took, test.within)
				}
				term := g.Term()
				time.Sleep(time.Minute)
				if now, _ := g.Leadership(); now.Term != term {
					t.Errorf("leadership is %+v, want the new leader to stay in term %d", now, term)
				}
				c.network.Heal()
				c.waitConverged("g")
			})
		})
	}
}
