package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// Dead members stay listed, and are reaped on time, although no survivor lives as
// long as ReapAfter. One of them also loses its disk each time.
func TestDeadMembersAreReapedAcrossRestarts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const reapAfter = 100 * time.Second
		// A restart loses the failures that were not published yet. Detecting a failure takes
		// up to 15 s, and the record is published every ReapAfter/4.
		const maxDelay = 15*time.Second + reapAfter/4
		all := c.Form(nodetest.Shape{Agents: 5, Configure: func(cfg *node.Config) { cfg.ReapAfter = reapAfter }})
		a1, a2 := all[0], all[1]
		a1.Config.Join = []string{a2.JoinAddr(false)}
		quorumWrite := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			ks, err := a1.Node.Keyspace(ctx, "jobs")
			if err == nil {
				_, err = ks.Put(ctx, "key", nil, &client.PutOptions{Acks: client.AcksQuorum})
			}
			return err
		}
		if err := quorumWrite(); err != nil {
			t.Fatal(err)
		}
		for _, m := range all[2:] {
			m.Stop()
		}
		died := time.Now()
		for range 2 {
			nodetest.Settle(20 * time.Second)
			for _, m := range all[:2] {
				m.Stop()
			}
			a1.Start()
			a2.Start()
			nodetest.Settle(10 * time.Second)
			a2.Stop()
			a2.Disk.Wipe()
			a2.Start()
		}
		nodetest.Settle(15 * time.Second)
		for _, at := range all[:2] {
			if m := listedMember(t, at, "a3"); m.Status != client.MemberFailed {
				t.Errorf("%s lists a3 as %+v, want it failed", at.Name(), m)
			}
		}
		if quorumWrite() == nil {
			t.Errorf("two of five members are a quorum after %v", time.Since(died))
		}
		if err := a1.Node.ForceLeave(t.Context(), "a5"); err != nil {
			t.Error(err)
		}
		nodetest.AwaitNil(t, func() error {
			if m := listedMember(t, a2, "a3"); m.Name != "" {
				return fmt.Errorf("a3 is still %s", m.Status)
			}
			return quorumWrite()
		})
		if took := time.Since(died); took < reapAfter || took > reapAfter+maxDelay {
			t.Errorf("reaped after %v, want about %v", took, reapAfter)
		}
	})
}
