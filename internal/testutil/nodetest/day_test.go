package nodetest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// TestDayInTheLife takes a secured cluster of five through a partition and the
// replacement of a server, and then lets it run: for 24 hours in the campaign, and
// for 2 or 12 minutes otherwise. No acknowledged write may be lost, a lock must stay
// with its holder throughout, and the cluster must end up without warnings.
func TestDayInTheLife(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		all := c.Form(nodetest.Shape{Servers: 3, Agents: 2, Secured: true})
		s1, s2, s3, a1, a2 := all[0], all[1], all[2], all[3], all[4]
		c.CreateStrong("strong", 3)
		lock := must(must(a1.Node.Strong(t.Context(), "strong")).Lock(t.Context(), "lock", nil))

		var keys []string // each was acknowledged in both keyspaces, with itself as the value
		write := func(machines ...*nodetest.Machine) {
			t.Helper()
			for _, m := range machines {
				key := fmt.Sprint(m.Name(), "/", len(keys))
				put(t, m.Node, "eventual", key, key, nil)
				put(t, m.Node, "strong", key, key, nil)
				keys = append(keys, key)
			}
		}
		write(all...)

		// In a partition both sides take eventual writes, and only the majority
		// takes strong ones.
		c.Net.Isolate("s1", "a2")
		nodetest.Settle(time.Minute)
		write(s2, s3, a1)
		put(t, a2.Node, "eventual", "minority", "v", nil)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := must(a2.Node.Strong(ctx, "strong")).Put(ctx, "minority", nil, nil); !errors.Is(err, client.ErrNoQuorum) {
			t.Errorf("strong put in the minority: got %v, want ErrNoQuorum", err)
		}
		c.Net.Heal()
		nodetest.AwaitReady(t, all...)
		nodetest.AwaitVoters(t, "strong", 3, all...)
		nodetest.AwaitConverged(t, "eventual", all...)

		// A new server takes the place of one whose disk is lost.
		s3.Crash()
		s3.Disk.Wipe()
		s4 := c.Start(node.Config{Name: "s4", Join: []string{s1.JoinAddr(true)}})
		all = []*nodetest.Machine{s1, s2, s4, a1, a2}
		nodetest.AwaitReady(t, all...)
		nodetest.Await(t, "s3 has failed", func() bool {
			return must(s1.Node.Status(t.Context())).Members[client.MemberFailed] == 1
		})
		if err := s1.Node.Decommission(t.Context(), "s3"); err != nil {
			t.Fatalf("decommission s3: %v", err)
		}
		if err := s1.Node.ForceLeave(t.Context(), "s3"); err != nil {
			t.Fatalf("force-leave s3: %v", err)
		}
		nodetest.AwaitVoters(t, "_system", 3, all...)
		nodetest.AwaitVoters(t, "strong", 3, all...)

		for range tier.Short(4, 24) {
			time.Sleep(tier.Size(30*time.Second, time.Hour))
			write(all...)
		}

		nodetest.AwaitConverged(t, "eventual", all...)
		for _, m := range all {
			for _, key := range keys {
				wantValue(t, m.Node, "eventual", key, key)
				wantValue(t, m.Node, "strong", key, key)
			}
			wantValue(t, m.Node, "eventual", "minority", "v")
			if warnings := m.Node.Warnings(); len(warnings) > 0 {
				t.Errorf("%s warns: %q", m.Name(), warnings)
			}
		}
		voters := must(s4.Node.StrongInfo(t.Context(), "strong")).Voters
		if !slices.ContainsFunc(voters, func(v client.StrongVoter) bool { return v.Server == "s4" }) {
			t.Errorf("the voters are %+v, want s4 among them", voters)
		}
		if err := lock.Unlock(t.Context()); err != nil {
			t.Errorf("unlock: %v", err)
		}
	})
}
