package node_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A restarted node no longer lists a server that has left. The placement table must not
// wait for that server as a spare.
func TestDepartedServerIsNoSpare(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 4})
		rest, spare := all[:3], all[3]
		nodetest.Settle(3 * time.Second) // the spare registers
		spare.Crash()
		nodetest.AwaitNil(t, func() error { return rest[0].Node.ForceLeave(t.Context(), spare.Name()) })
		nodetest.Settle(2 * time.Second)
		for _, m := range rest {
			m.Stop()
		}
		for _, m := range rest {
			m.Start()
		}
		nodetest.AwaitVoters(t, "_system", 3, rest...)
		if err := rest[2].Node.Leave(within(t, time.Minute)); err != nil {
			t.Error(err)
		}
	})
}

// a2 replaces its first incarnation while a1 is down. That incarnation must not
// reappear as a failed member after a2 has left.
func TestSupersededIncarnationDoesNotReturn(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Agents: 2})
		a1, a2 := all[0], all[1]
		nodetest.Settle(time.Second)
		a1.Stop()
		a2.Crash()
		a2.Disk.Wipe()
		a1.Start()
		a2.Start()
		nodetest.AwaitReady(t, all...)
		nodetest.Settle(15 * time.Second)
		if err := a2.Node.Leave(within(t, time.Minute)); err != nil {
			t.Fatal(err)
		}
		a1.Restart()
		nodetest.Settle(30 * time.Second)
		if m := listedMember(t, a1, "a2"); m.Status == client.MemberFailed {
			t.Errorf("a2 has left, but is listed as %+v", m)
		}
	})
}

// One strong write with a wrong clock advances the keyspace's timestamps permanently.
// The read-only replicas must not keep warning about a clock that has been corrected.
func TestMirrorDoesNotWarnAboutCorrectedClock(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := all[0], all[1]
		c.CreateStrong("locks", 1)
		server.SkewClock(5 * time.Minute)
		mustPut(t, open(t, server, "locks"), "k", "ahead", nil)
		server.Stop()
		server.SkewClock(0)
		server.Start()
		nodetest.AwaitVoters(t, "locks", 1, all...)
		for range 3 {
			mustPut(t, open(t, server, "locks"), "k", "corrected", nil)
			nodetest.Settle(time.Second)
		}
		if warnings := strings.Join(agent.Node.Warnings(), "\n"); strings.Contains(warnings, "locks~strong") {
			t.Errorf("got the warnings:\n%s", warnings)
		}
	})
}
