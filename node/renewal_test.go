package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A node is cut off until the others have forgotten it, and closed its
// incarnation for ever. When the partition ends it is back without a restart,
// under another incarnation, with all that it had bound to itself.
func TestF6ClosedWhileItLived(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var nodes []*nodetest.Machine
		for i := range 3 {
			cfg := node.Config{Name: fmt.Sprint("n", i+1), ReapAfter: time.Second}
			if i > 0 {
				cfg.Join = []string{nodes[0].Node.MeshAddr()}
			}
			nodes = append(nodes, cluster.Start(cfg))
		}
		cut, others := nodes[2], nodes[:2]
		mustPut(t, open(t, nodes[0], "ks"), "of-n1", "v", &client.PutOptions{Ephemeral: true})
		mustPut(t, open(t, cut, "ks"), "bound", "v", &client.PutOptions{Ephemeral: true})
		mustPut(t, open(t, cut, "ks"), "plain", "v", nil)
		for _, n := range nodes {
			nodetest.Await(t, "both are everywhere", func() bool {
				ks := open(t, n, "ks")
				return value(ks, "bound") == "v" && value(ks, "of-n1") == "v" && value(ks, "plain") == "v"
			})
		}
		former := cut.Node.Inc()

		cluster.Net.Partition([]string{"n1", "n2"}, []string{"n3"})
		for _, n := range others {
			nodetest.Await(t, "n3 is forgotten", func() bool { return memberStatus(t, n, "n3") == "" })
			nodetest.Await(t, "its cells are collected", func() bool {
				info, err := open(t, n, "ks").Info(t.Context())
				return err == nil && info.Cells == 2
			})
		}
		mustPut(t, open(t, cut, "ks"), "during", "v", nil)
		if got := value(open(t, cut, "ks"), "bound"); got != "v" {
			t.Errorf("its own cell, at itself: %s", got)
		}
		cluster.Net.Heal()
		for _, n := range nodes {
			ks := open(t, n, "ks")
			nodetest.Await(t, n.Name()+" has all", func() bool {
				for _, key := range []string{"bound", "of-n1", "plain", "during"} {
					if value(ks, key) != "v" {
						return false
					}
				}
				return true
			})
		}
		if cut.Node.Inc() == former {
			t.Error("it writes under the incarnation that was closed")
		}
		nodetest.Await(t, "it writes", func() bool {
			_, err := open(t, cut, "ks").Put(t.Context(), "after", []byte("v"), nil)
			return err == nil
		})
		for _, n := range others {
			nodetest.Await(t, "what it writes arrives", func() bool { return value(open(t, n, "ks"), "after") == "v" })
			nodetest.Await(t, "the directory shows it", func() bool {
				e, err := open(t, n, "_members").Get(t.Context(), "n3", nil)
				return err == nil && memberStatus(t, n, "n3") == client.MemberAlive && strings.Contains(string(e.Value), cut.Node.Inc())
			})
		}
		nodetest.AwaitConverged(t, "ks", nodes...)
		nodetest.AwaitConverged(t, "_members", nodes...)

		// It was written down before it was used: a start knows what to close.
		last := cut.Node.Inc()
		cut.Stop()
		b, err := os.ReadFile(filepath.Join(cut.Disk.Dir, "incarnation"))
		if err != nil || string(b) != "n3 "+last+"\n" {
			t.Errorf("file: got %q, %v, want that of %s", b, err, last)
		}
	})
}

// A node that lives for long takes a new incarnation from time to time, and
// nobody sees a difference.
func TestRenewedWhenOld(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		first := startInMemory(cluster, node.Config{Name: "n1"})
		old := startInMemory(cluster, node.Config{Name: "n2", Join: []string{first.Node.MeshAddr()}, RenewAfter: 3 * time.Second})
		born := old.Node.Inc()
		mustPut(t, open(t, old, "ks"), "bound", "v", &client.PutOptions{Ephemeral: true})
		seats := client.BoundedOf(open(t, old, "ks"), "seats")
		if _, err := seats.Create(t.Context(), 0, 10); err != nil {
			t.Fatal(err)
		}
		ks := open(t, first, "ks")
		nodetest.Await(t, "it is there", func() bool { return value(ks, "bound") == "v" })
		nodetest.Await(t, "a new incarnation", func() bool { return old.Node.Inc() != born })
		nodetest.Await(t, "known to the other", func() bool {
			e, err := ks.Get(t.Context(), "bound", nil)
			return err == nil && fmt.Sprintf("%016x", e.Version.Inc) != born
		})
		nodetest.Await(t, "it writes", func() bool {
			_, err := open(t, old, "ks").Put(t.Context(), "plain", []byte("v"), nil)
			return err == nil
		})
		nodetest.Await(t, "and is heard", func() bool { return value(ks, "plain") == "v" })
		if _, err := seats.Add(t.Context(), -10); err != nil {
			t.Errorf("it keeps its rights: %v", err)
		}
	})
}
