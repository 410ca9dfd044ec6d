package etcd_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// At an agent, idle watches have no goroutines, and miss no event across bursts, pauses and
// compactions. The test inspects all goroutines, so it must not run in parallel with others.
func TestIdleWatchesAtAgent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server, _ := watchNode(t, cluster, strongNode())
		_, conn := watchNode(t, cluster, node.Config{Name: "n2", Join: []string{server.MeshAddr()}})
		nodetest.Settle(5 * time.Second) // until the agent has its ordered replica
		const watches = 8
		w := watch(t, conn)
		for id := range watches {
			w.create(&pb.WatchCreateRequest{Key: fmt.Append(nil, id)})
		}
		random := rand.New(rand.NewPCG(tier.Seed(t), 0))
		for round := range 20 {
			var got, want [watches][]int64 // revisions by watch ID
			var revision int64
			pending := 0
			for range 1 + random.IntN(10) {
				id := random.IntN(2 * watches) // half of the keys have no watch
				if revision = change(t, server, put(fmt.Sprint(id), "v")); id < watches {
					want[id] = append(want[id], revision)
					pending++
				}
			}
			for pending > 0 {
				a := w.next()
				if a.Canceled {
					t.Fatalf("round %d: got %v", round, a)
				}
				for _, ev := range a.Events {
					got[a.WatchId] = append(got[a.WatchId], ev.Kv.ModRevision)
					pending--
				}
			}
			if !slices.EqualFunc(got[:], want[:], slices.Equal) {
				t.Fatalf("round %d: got the revisions %v, want %v", round, got, want)
			}
			nodetest.Settle(time.Second)
			if round%10 == 4 {
				if _, err := server.StrongCall(t.Context(), watchSpace, &client.StrongCall{Kind: client.CallCompact, Revision: uint64(revision)}); err != nil {
					t.Fatal(err)
				}
				nodetest.Settle(35 * time.Second) // longer than one poll
			}
			var stacks bytes.Buffer
			if err := pprof.Lookup("goroutine").WriteTo(&stacks, 1); err != nil {
				t.Fatal(err)
			}
			if strings.Contains(stacks.String(), "(*watchStream).follow") {
				t.Fatalf("round %d: an idle watch has a goroutine", round)
			}
		}
		if a, err := w.stream.Recv(); err == nil { // a watch that spins before its deadline stops virtual time
			t.Fatalf("got %v, want the stream to reach its deadline", a)
		}
	})
}
