package spacetest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// No key is lost among many puts with a TTL and an unknown outcome, at the leader, at
// followers and at an agent, embedded and through the API.
func TestPutsWithTTLAndUnknownOutcomeLoseNoKey(t *testing.T) {
	random := rand.New(rand.NewPCG(tier.Seed(t), 0))
	want := tier.Size(24, 1000)
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong("ks", 3)
		var handles []client.Keyspace
		for _, m := range machines {
			for _, cluster := range []client.Cluster{m.Node, m.Client(nil)} {
				ks, err := cluster.Keyspace(t.Context(), "ks")
				if err != nil {
					t.Fatal(err)
				}
				handles = append(handles, ks)
			}
		}
		c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond)

		var unknown []string
		for i := 0; len(unknown) < want; i++ {
			if i == 20*want {
				t.Fatalf("only %d of %d puts had an unknown outcome", len(unknown), i)
			}
			ks, key := handles[i%len(handles)], fmt.Sprint("key", i)
			if _, err := ks.Put(t.Context(), key, []byte("old"), nil); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(15+random.IntN(90))*time.Millisecond)
			_, err := ks.Put(ctx, key, []byte("new"), &client.PutOptions{TTL: time.Hour})
			cancel()
			if errors.Is(err, client.ErrUnknownOutcome) {
				unknown = append(unknown, key)
			}
		}
		nodetest.Settle(2 * time.Second)
		values := make(map[string]int)
		for _, key := range unknown {
			e, err := handles[0].Get(t.Context(), key, nil)
			if err != nil {
				t.Errorf("%s: %v", key, err)
			}
			values[string(e.Value)]++
		}
		t.Logf("after %d unknown outcomes: %v", want, values)
		if values["new"] == 0 {
			t.Error("no put committed after its deadline, so the test proves nothing")
		}
	})
}
