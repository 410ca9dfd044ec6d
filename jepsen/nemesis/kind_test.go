//go:build linux && integration

package nemesis

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

var seedFlag = flag.Uint64("nemesis-seed", 0, "seed that chooses the nodes to hit (0: a new one)")

// Every fault of the network and of identities can be made, proved and undone in a cluster at work, which keeps what it promises of that
// fault, and all nodes are together again after it.
func TestFaults(t *testing.T) {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	binary, err := process.Build(t.Context(), t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Run("open", func(t *testing.T) { tryFaults(t, binary, false, join(networkKinds(), identityKinds())) })
	t.Run("secured", func(t *testing.T) { tryFaults(t, binary, true, join(identityKinds(), keyKinds())) })
}

func tryFaults(t *testing.T, binary string, secured bool, kinds []Kind) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	dir, _, remove, err := process.Prepare(ctx, "nemesis", binary, "")
	defer remove()
	if err != nil {
		t.Fatal(err)
	}
	c, err := lab.New(lab.Options{Kind: "mkvnem", Nodes: 5, Binary: binary, Dir: dir, Secured: secured})
	var writers sync.WaitGroup
	working, stop := context.WithCancel(ctx)
	defer func() {
		stop()
		writers.Wait()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.StartAll(ctx); err != nil {
		t.Fatal(err)
	}
	for i, n := range c.Nodes {
		writers.Go(func() { // some traffic of every length
			for j := 0; working.Err() == nil; j++ {
				n.Do(working, "PUT", fmt.Sprintf("/v1/kv/nemesis/%d-%d", i, j%50), strings.Repeat("x", j%300), nil)
				select {
				case <-working.Done():
				case <-time.After(10 * time.Millisecond):
				}
			}
		})
	}
	seed := cmp.Or(*seedFlag, rand.Uint64())
	t.Logf("again: go test -tags integration ./jepsen/nemesis -run %s -args -nemesis-seed %d", t.Name(), seed)
	scene := &Scene{Cluster: c, Rand: rand.New(rand.NewPCG(seed, 1))}
	for _, k := range kinds {
		t.Run(k.Name, func(t *testing.T) {
			if err := k.Without(c); err != nil {
				t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
			}
			f, err := k.Begin(ctx, scene)
			if err != nil {
				t.Fatal(err)
			}
			late := time.After(20 * time.Second)
			proof, err := f.Proof(ctx)
			for tick := time.Tick(50 * time.Millisecond); err != nil; proof, err = f.Proof(ctx) {
				select {
				case <-tick:
					continue
				case <-late:
				}
				t.Errorf("%s: no proof: %v", f.What, err)
				break
			}
			t.Logf("%s: %s", f.What, proof)
			if err := f.End(ctx); err != nil {
				t.Fatal(err)
			}
			if f.Kept != nil {
				if err := f.Kept(ctx); err != nil {
					t.Errorf("%s: %v", f.What, err)
				}
			}
			if err := c.Await(ctx, c.Nodes, 30*time.Second, "see all others", func(n *lab.Node) (bool, error) {
				alive, err := n.Alive(ctx)
				return alive == len(c.Nodes), err
			}); err != nil {
				t.Fatal(err)
			}
		})
	}
}
