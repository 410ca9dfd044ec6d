//go:build linux && integration

package nemesis

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/testutil/agents"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/jepsen/lab"
	"github.com/meshkv/meshkv/jepsen/process"
)

var seedFlag = flag.Uint64("nemesis-seed", 0, "seed for the choice of target nodes (0: the test tier's seed)")

// Every network, identity and security fault can be injected, proved and healed in a
// cluster under load. The fault's own guarantees hold, and the cluster reconverges
// afterward.
func TestFaults(t *testing.T) {
	if err := lab.Probe(); err != nil {
		t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
	}
	binary, err := agents.Binary(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Run("open", func(t *testing.T) { tryFaults(t, binary, false, join(networkKinds(), identityKinds())) })
	t.Run("secured", func(t *testing.T) { tryFaults(t, binary, true, join(identityKinds(), securityKinds())) })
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
		writers.Go(func() { // background traffic with varying packet sizes
			for j := 0; working.Err() == nil; j++ {
				n.Do(working, "PUT", fmt.Sprintf("/v1/kv/nemesis/%d-%d", i, j%50), strings.Repeat("x", j%300), nil)
				wait.Sleep(working, 10*time.Millisecond)
			}
		})
	}
	seed := *seedFlag
	if seed == 0 {
		seed = tier.Seed(t)
	}
	t.Logf("again: go test -tags integration ./jepsen/nemesis -run %s -args -nemesis-seed %d", t.Name(), seed)
	scene := &Scene{Cluster: c, Rand: rand.New(rand.NewPCG(seed, 1))}
	for _, k := range kinds {
		t.Run(k.Name, func(t *testing.T) {
			if err := k.Requires(c); err != nil {
				t.Skipf("SKIPPED, NOTHING WAS TESTED: %v", err)
			}
			f, err := k.Inject(ctx, scene)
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
			if err := f.Heal(ctx); err != nil {
				t.Fatal(err)
			}
			if f.Verify != nil {
				if err := f.Verify(ctx); err != nil {
					t.Errorf("%s: %v", f.What, err)
				}
			}
			if err := c.AwaitMembers(ctx, 30*time.Second); err != nil {
				t.Fatal(err)
			}
		})
	}
}
