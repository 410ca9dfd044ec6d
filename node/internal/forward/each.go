package forward

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
)

const (
	// eachConcurrency and eachTimeout limit the calls of CallEach.
	eachConcurrency = 64
	eachTimeout     = 2 * time.Second
)

// A Result is the outcome of a call at one peer.
type Result struct {
	Reply client.Reply
	Err   error
}

// CallEach executes c at each of the peers, and returns the results in the same order.
func (f *Forwarder) CallEach(ctx context.Context, peers []string, c *client.Call) []Result {
	results := make([]Result, len(peers))
	calls := fanout.New(eachConcurrency)
	for i, peer := range peers {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, eachTimeout)
			defer cancel()
			results[i].Reply, results[i].Err = f.CallPeer(ctx, peer, c)
		})
	}
	calls.Wait()
	return results
}
