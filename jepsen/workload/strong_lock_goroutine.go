//go:build linux

package workload

import (
	"context"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// runGoroutine runs a holder in this process, for a node in virtual time. A goroutine cannot
// be stopped, so a pause delays everything that others can observe of the holder: its
// writes to the resource, and its calls to the node, which include its keep-alives.
func (h *holderRecorder) runGoroutine(ctx context.Context, at Node) error {
	s := h.w.s
	ks, err := s.At(ctx, at)
	if err != nil {
		return err
	}
	caller := &pausableCaller{at: at}
	h.pause = caller.pause
	handle := client.NewStrong(caller, ks)
	c := holder{name: h.name(), keyspace: handle, now: s.History.Now, report: func(e holderEvent) {
		caller.awaitResume(ctx)
		h.handle(ctx, e)
	}}
	for rng := s.Rand(h.op.Client); ctx.Err() == nil; s.Pause(ctx, rng) {
		c.attempt(ctx)
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
	defer cancel()
	handle.Close(closing) // if this fails, the lease sessions expire
	return nil
}

// A pausableCaller sends strong calls to a node, except during a pause. It is safe for
// concurrent use.
type pausableCaller struct {
	at Node

	mu     sync.Mutex // protects resume
	resume time.Time  // end of the latest pause
}

func (p *pausableCaller) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resume = time.Now().Add(holderPause)
}

// awaitResume waits for the end of the pause, if there is one.
func (p *pausableCaller) awaitResume(ctx context.Context) error {
	p.mu.Lock()
	left := time.Until(p.resume)
	p.mu.Unlock()
	if left <= 0 {
		return nil
	}
	return wait.Sleep(ctx, left)
}

func (p *pausableCaller) StrongCall(ctx context.Context, keyspace string, call *client.StrongCall) (client.StrongReply, error) {
	if err := p.awaitResume(ctx); err != nil {
		return client.StrongReply{}, err
	}
	c, err := p.at.Client(ctx) // a node gets a new client when its address changes
	if err != nil {
		return client.StrongReply{}, err
	}
	return c.StrongCall(ctx, keyspace, call)
}
