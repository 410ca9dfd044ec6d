package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// If another node takes the name of a partitioned node, the partitioned node stops when
// the partition heals, but first hands off the writes that it accepted meanwhile. That
// must also work in a secured cluster, where no certificate was issued for the
// temporary name that the handoff uses.
func TestRescue(t *testing.T) {
	t.Parallel()
	for name, secured := range map[string]bool{"open": false, "secured": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) { rescue(t, cluster, secured) })
		})
	}
}

func rescue(t *testing.T, cluster *nodetest.Cluster, secured bool) {
	a := startInMemory(cluster, node.Config{Name: "a", Init: secured})
	join := []string{a.JoinAddr(false)}
	partitioned := cluster.NewMachineOn(cluster.Net.Host("cut"), node.Config{Name: "b", Join: join})
	partitioned.Start()
	mustPut(t, open(t, a, "net"), "before", "1", nil)
	nodetest.Await(t, "both nodes have the key and list each other as alive", func() bool {
		return has(t, partitioned, "before") && listedMember(t, a, "b").Status == client.MemberAlive && listedMember(t, partitioned, "a").Status == client.MemberAlive
	})
	cluster.Net.Partition([]string{"a", "b"}, []string{"cut"})
	mustPut(t, open(t, partitioned, "net"), "meanwhile", "1", nil)
	nodetest.Await(t, "b has failed", func() bool { return listedMember(t, a, "b").Status == client.MemberFailed })
	b := startInMemory(cluster, node.Config{Name: "b", Join: join})
	nodetest.Await(t, "the new b has joined", func() bool { return listedMember(t, a, "b").Status == client.MemberAlive && has(t, b, "before") })
	cluster.Net.Heal()
	select {
	case <-partitioned.Node.Done():
	case <-time.After(time.Minute):
		t.Fatal("two nodes still run under one name")
	}
	if !errors.Is(partitioned.Node.Err(), mesh.ErrNameTaken) {
		t.Errorf("the old node stopped with %v, want ErrNameTaken", partitioned.Node.Err())
	}
	if b, err := os.ReadFile(filepath.Join(partitioned.Disk.Dir, "incarnation")); err != nil || !strings.HasPrefix(string(b), "b ") {
		t.Errorf("the incarnation file has %q, %v; want node b", b, err)
	}
	nodetest.Await(t, "the write from the partition has replicated", func() bool { return has(t, a, "meanwhile") && has(t, b, "meanwhile") })
}

func has(t *testing.T, n *nodetest.Machine, key string) bool {
	t.Helper()
	_, err := open(t, n, "net").Get(t.Context(), key, nil)
	if err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) {
		t.Fatal(err)
	}
	return err == nil
}
