package spacetest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Wherever the deadline of a put with a TTL
// falls, the key must afterwards have the old value or the new one.
func TestTimedOutPutWithTTLKeepsTheKey(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong("ks", 3)
		c.Net.SetDelay(testnet.Route{}, 10*time.Millisecond)
		for _, m := range machines {
			ks, err := m.Node.Keyspace(t.Context(), "ks")
			if err != nil {
				t.Fatal(err)
			}
			// The first put with a TTL also enables the feature, which would use up the short timeouts.
			if _, err := ks.Put(t.Context(), "first", nil, &client.PutOptions{TTL: time.Hour}); err != nil {
				t.Fatal(err)
			}
			committedLate := 0
			for timeout := 5 * time.Millisecond; timeout < 150*time.Millisecond; timeout += 10 * time.Millisecond {
				if _, err := ks.Put(t.Context(), "key", []byte("old"), nil); err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				_, putErr := ks.Put(ctx, "key", []byte("new"), &client.PutOptions{TTL: time.Hour})
				cancel()
				nodetest.Settle(500 * time.Millisecond)
				e, err := ks.Get(t.Context(), "key", nil)
				if err != nil {
					t.Fatalf("at %s, after a put with a timeout of %v that returned %q: %v", m.Name(), timeout, putErr, err)
				}
				if errors.Is(putErr, client.ErrUnknownOutcome) && string(e.Value) == "new" {
					committedLate++
				}
			}
			if committedLate == 0 {
				t.Errorf("at %s no put committed after its deadline, so the test proves nothing", m.Name())
			}
		}
	})
}
