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
	"github.com/meshkv/meshkv/internal/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node that was cut off while another took its name ends when the cut does, and what it took meanwhile is not lost.
// In a secured cluster no certificate is for the name under which that is handed over.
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
	cut := cluster.NewMachineOn(cluster.Net.Host("cut"), node.Config{Name: "b", Join: join})
	cut.Start()
	mustPut(t, open(t, a, "net"), "before", "1", nil)
	nodetest.Await(t, "both have it, and know each other as members", func() bool {
		return has(t, cut, "before") && memberStatus(t, a, "b") == client.MemberAlive && memberStatus(t, cut, "a") == client.MemberAlive
	})
	cluster.Net.Partition([]string{"a", "b"}, []string{"cut"})
	mustPut(t, open(t, cut, "net"), "meanwhile", "1", nil)
	nodetest.Await(t, "b has failed", func() bool { return memberStatus(t, a, "b") == client.MemberFailed })
	b := startInMemory(cluster, node.Config{Name: "b", Join: join})
	nodetest.Await(t, "b is there again", func() bool { return memberStatus(t, a, "b") == client.MemberAlive && has(t, b, "before") })
	cluster.Net.Heal()
	select {
	case <-cut.Node.Done():
	case <-time.After(time.Minute):
		t.Fatal("two nodes keep one name")
	}
	if !errors.Is(cut.Node.Err(), mesh.ErrNameTaken) {
		t.Errorf("it ended with %v", cut.Node.Err())
	}
	if b, err := os.ReadFile(filepath.Join(cut.Disk.Dir, "incarnation")); err != nil || !strings.HasPrefix(string(b), "b ") {
		t.Errorf("the directory is that of %q: %v", b, err)
	}
	nodetest.Await(t, "what it alone held is there", func() bool { return has(t, a, "meanwhile") && has(t, b, "meanwhile") })
}

func has(t *testing.T, n *nodetest.Machine, key string) bool {
	t.Helper()
	_, err := open(t, n, "net").Get(t.Context(), key, nil)
	if err != nil && !errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) {
		t.Fatal(err)
	}
	return err == nil
}
