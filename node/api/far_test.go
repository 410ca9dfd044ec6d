package api

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/meshkv/meshkv/client"
)

// A farBackend holds no keyspace far: reads of it wait for another node.
type farBackend struct {
	*cluster
	asked chan struct{} // receives a token for each read that waits
}

func (b farBackend) Here(name string) client.Keyspace {
	if ks, err := b.cluster.Lookup(name); name != "far" && err == nil {
		return ks
	}
	return nil
}

func (b farBackend) Lookup(name string) (client.Keyspace, error) {
	ks, err := b.cluster.Lookup(name)
	if name == "far" && err == nil {
		ks = farKeyspace{ks, b.asked}
	}
	return ks, err
}

type farKeyspace struct {
	client.Keyspace
	asked chan struct{}
}

func (k farKeyspace) Get(ctx context.Context, _ string, _ *client.GetOptions) (client.Entry, error) {
	k.asked <- struct{}{}
	<-ctx.Done()
	return client.Entry{}, ctx.Err()
}

// While a read waits for another node, all else on its connection goes on, and the read can be cancelled.
func TestForwardedGetHoldsNobodyUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := farBackend{newCluster(t, 5), make(chan struct{})}
		_, addr := start(t, b, Options{})
		c := dial(t, addr, nil)
		near, err := c.Keyspace(t.Context(), "near")
		if err != nil {
			t.Fatal(err)
		}
		far, err := c.Keyspace(t.Context(), "far")
		if err != nil {
			t.Fatal(err)
		}
		for _, ks := range []client.Keyspace{near, far} {
			if _, err := ks.Put(t.Context(), "a", []byte("1"), nil); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		const reads = 3
		ended := make(chan error, reads)
		for range reads {
			go func() {
				_, err := far.Get(ctx, "a", nil)
				ended <- err
			}()
			<-b.asked
		}
		if e, err := near.Get(t.Context(), "a", nil); err != nil || string(e.Value) != "1" {
			t.Errorf("a read from memory meanwhile: got %q, %v, want 1", e.Value, err)
		}
		cancel()
		for range reads {
			if err := <-ended; err == nil {
				t.Error("a read that was cancelled has an entry")
			}
		}
	})
}
