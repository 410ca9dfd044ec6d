package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// The function of Run returns without waiting for its job, which is slow to return.
func TestNextLeaderWaitsForJobOfStoppedNode(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ cleanup, nextWithin time.Duration }{
		{cleanup: time.Second, nextWithin: 3 * time.Second},      // the node resigns after the job
		{cleanup: 7 * time.Second, nextWithin: 25 * time.Second}, // the lease expires
	} {
		t.Run(tc.cleanup.String(), func(t *testing.T) {
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				pods := newDeployment(t, c).runReady(t, "a", "b", "c")
				jobs, elected, result := openStrong(t, pods[2].Node, "jobs"), make(chan struct{}), make(chan error)
				go func() {
					result <- client.RunAsLeader(t.Context(), jobs, "job", nil, func(ctx context.Context, _ client.FencingToken) error {
						close(elected)
						<-ctx.Done()
						time.Sleep(tc.cleanup)
						return nil
					})
				}()
				<-elected
				began := time.Now()
				pods[2].terminate()
				err := client.RunAsLeader(t.Context(), openStrong(t, pods[0].Node, "jobs"), "job", nil, func(context.Context, client.FencingToken) error {
					if after := time.Since(began); after < tc.cleanup || after > tc.nextWithin {
						t.Errorf("the next leader started after %v, want between %v and %v", after, tc.cleanup, tc.nextWithin)
					}
					return nil
				})
				if err != nil {
					t.Error(err)
				}
				if err := <-result; err == nil {
					t.Error("RunAsLeader returned nil at a node that has stopped")
				}
			})
		})
	}
}
