package commands

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

var (
	holderSteps = flag.Int("holders.steps", tier.Size(9, 200), "number of leaves, joins and kills in TestReplicaChurn")
	holderSeed  = flag.Uint64("holders.seed", tier.Size(1, rand.Uint64()), "random seed for TestReplicaChurn")
)

// Nodes leave a keyspace without --force, join it and crash, at random and
// concurrently. Every write that was acknowledged as durable survives.
func TestReplicaChurn(t *testing.T) {
	runTestbed(t, func(t *testing.T, bed *testbed) {
		t.Logf("-holders.seed %d -holders.steps %d", *holderSeed, *holderSteps)
		random := rand.New(rand.NewPCG(*holderSeed, 0))
		agents := bed.threeAgents()
		writing, stop := context.WithCancel(t.Context())
		defer stop()
		var writers sync.WaitGroup
		written := make([][]string, len(agents)) // acknowledged keys, per writer
		for i, a := range agents {
			_, c := a.connect()
			writers.Go(func() { written[i] = writeDurably(writing, c, a.name) })
		}

		var leaving sync.WaitGroup
		outcomes := make(map[string]int)
		var mu sync.Mutex // protects outcomes
		note := func(what string, r result) {
			mu.Lock()
			defer mu.Unlock()
			outcomes[fmt.Sprintf("%s: %d", what, r.code)]++
		}
		for range *holderSteps {
			a := agents[random.IntN(len(agents))]
			switch random.IntN(4) {
			case 0, 1:
				leaving.Go(func() { note("leave", bed.meshkv("keyspace", "leave", "ks", "--addr", a.http, "--timeout", "5s")) })
			case 2:
				note("join", bed.meshkv("keyspace", "join", "ks", "--addr", a.http))
			case 3:
				a.kill()
				a.start()
				note("kill", result{})
			}
			time.Sleep(time.Duration(random.IntN(400)) * time.Millisecond) // only randomizes when faults occur; no check depends on this delay
		}
		leaving.Wait()
		stop()
		writers.Wait()
		t.Log(outcomes)

		for _, a := range agents {
			bed.must("keyspace", "join", "ks", "--addr", a.http)
			a.awaitAlive(len(agents))
		}
		bed.must("wait", "--synced", "ks", "--addr", agents[0].http, "--timeout", "60s")
		for _, a := range agents {
			ctx, c := a.connect()
			ks, err := c.Keyspace(ctx, "ks")
			if err != nil {
				t.Fatal(err)
			}
			there := make(map[string]bool)
			for e, err := range ks.List(ctx, "", &client.ListOptions{KeysOnly: true}) {
				if err != nil {
					t.Fatal(err)
				}
				there[e.Key] = true
			}
			acked, lost := 0, 0
			for _, keys := range written {
				for _, key := range keys {
					if acked++; !there[key] {
						lost++
					}
				}
			}
			t.Logf("%s has %d keys, %d were acknowledged", a.name, len(there), acked)
			if lost > 0 || acked == 0 {
				t.Errorf("%s lacks %d of %d acknowledged writes", a.name, lost, acked)
			}
		}
	})
}

// writeDurably puts one key after the other and returns those that were acknowledged.
func writeDurably(ctx context.Context, c *client.Client, name string) (acked []string) {
	ks, err := c.Keyspace(ctx, "ks")
	for i := 0; err == nil && ctx.Err() == nil; i++ {
		key := fmt.Sprintf("%s/%d", name, i)
		once, cancel := context.WithTimeout(ctx, time.Second)
		_, perr := ks.Put(once, key, []byte(key), &client.PutOptions{Durable: true})
		cancel()
		if perr == nil {
			acked = append(acked, key)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return acked
}
