package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// Every member learns of a clean stop at once, also without a link to the node. The node's
// ephemeral keys stay visible until it counts as failed.
func TestCleanStopIsAnnounced(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, tier.Short(19, 24)} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
				all := cluster.Form(nodetest.Shape{Agents: size})
				others, stopping := all[:size-1], all[size-1]
				mustPut(t, open(t, stopping, "ks"), "k", "v", &client.PutOptions{Ephemeral: true})
				nodetest.Settle(30 * time.Second) // until the links of the start have closed
				check := func(when string, status client.MemberStatus, stopped, visible bool) {
					t.Helper()
					for _, m := range others {
						got, hasKey := listedMember(t, m, stopping.Name()), value(open(t, m, "ks"), "k") == "v"
						if got.Status != status || got.Stopped != stopped || hasKey != visible {
							t.Fatalf("%s, at %s: %s, stopped %t, key visible %t; want %s, %t, %t", when, m.Name(), got.Status, got.Stopped, hasKey, status, stopped, visible)
						}
					}
				}
				check("before the stop", client.MemberAlive, false, true)
				stopping.Stop()
				nodetest.Settle(50 * time.Millisecond)
				check("after the stop", client.MemberSuspect, true, true)
				nodetest.Settle(30 * time.Second)
				check("after the grace period", client.MemberFailed, true, false)
				stopping.Start()
				nodetest.Settle(30 * time.Second)
				check("after the restart", client.MemberAlive, false, false)
			})
		})
	}
}
