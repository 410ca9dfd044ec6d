//go:build linux

package main

import (
	"fmt"
	"slices"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node that joins through a distant seed copies a large keyspace from its own zone.
func TestJoinCopiesFromOwnZone(t *testing.T) {
	const keys = 20_000
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		separate(c.Net, "far", "near", roundTrips[0][2])
		separate(c.Net, "far", "newcomer", roundTrips[0][2])
		far := c.Start(node.Config{Name: "far", Zone: "a", Durability: node.DurabilityMemory})
		join := func(name string) *nodetest.Machine {
			m := c.Start(node.Config{Name: name, Zone: "c", Durability: node.DurabilityMemory, Join: []string{far.JoinAddr(false)}})
			nodetest.Await(t, name+" has all keys", func() bool { return statusOf(t, m).Keys == keys })
			return m
		}
		ks, err := far.Node.Keyspace(t.Context(), joinKeyspace)
		for i := 0; i < keys && err == nil; i++ {
			_, err = ks.Put(t.Context(), fmt.Sprint(i), nil, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		near := join("near")
		nodetest.AwaitReady(t, far, near)

		first := statusOf(t, far).SessionSentBytes
		join("newcomer")
		if second := statusOf(t, far).SessionSentBytes - first; second > first/10 {
			t.Errorf("the distant seed sent %d bytes to the first node of the zone and %d to the second, want almost none", first, second)
		}
	})
}

// statusOf returns the status of m's replica of joinKeyspace, or zero if it has none.
func statusOf(t *testing.T, m *nodetest.Machine) client.KeyspaceStatus {
	t.Helper()
	status, err := m.Node.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if i := slices.IndexFunc(status.Keyspaces, func(k client.KeyspaceStatus) bool { return k.Name == joinKeyspace }); i >= 0 {
		return status.Keyspaces[i]
	}
	return client.KeyspaceStatus{}
}
