package node_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
)

// A forwarded write that may have been applied must not fail with ErrNotCaughtUp, which
// would imply that it had no effect.
func TestForwardedWriteOfUnknownOutcome(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		member := startInMemory(cluster, node.Config{Name: "member"})
		other := startInMemory(cluster, node.Config{Name: "other", Keyspaces: []string{"x"}, Join: []string{member.Node.MeshAddr()}})
		gone := startInMemory(cluster, node.Config{Name: "gone", Join: []string{member.Node.MeshAddr()}})
		limit, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		there := open(t, member, "ks")
		var v client.Version
		var err error
		nodetest.Await(t, "the other replica is known", func() bool {
			v, err = there.Put(limit, "first", nil, &client.PutOptions{Acks: 2})
			return !errors.Is(err, client.ErrBadRequest)
		})
		if err != nil {
			t.Fatal(err)
		}
		gone.Stop()
		arrives := mustWatch(t, there, "second", &client.WatchOptions{UpdatesOnly: true})
		ks := open(t, other, "ks")
		if _, err := ks.Get(limit, "first", &client.GetOptions{After: v.Token()}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(limit)
		defer cancel()
		go func() {
			defer cancel()
			for {
				if ev, err := arrives.Next(limit); err != nil || ev.Type == client.EventPut {
					return
				}
			}
		}()
		_, err = ks.Put(ctx, "second", nil, &client.PutOptions{After: v.Token(), Acks: 2})
		if !errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrNotCaughtUp) {
			t.Errorf("got %v, want %v", err, client.ErrUnknownOutcome)
		}
	})
}
