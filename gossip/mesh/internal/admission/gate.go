// Package admission limits how many expensive inbound requests a node serves at once.
//
// A seed receives hundreds of them in a mass start. Served together, they would all time out and
// be repeated, and would delay the acks and refutations that keep the seed from being declared failed.
package admission

import (
	"context"
	"sync"
	"time"
)

const (
	maxWaiting = 256
	// maxTurn is the longest time for which one request makes others wait, so that a few stalled
	// peers cannot block all requests.
	maxTurn = time.Second
)

// A Gate admits requests in order. It is safe for concurrent use.
type Gate struct {
	served, waiting chan struct{} // semaphores
	maxWait         time.Duration
}

// NewGate returns a Gate that serves the given number of requests at once, and rejects a request
// that has waited for maxWait.
func NewGate(served int, maxWait time.Duration) Gate {
	return Gate{make(chan struct{}, served), make(chan struct{}, maxWaiting), maxWait}
}

// Admit waits for a request's turn. It reports false if the answer would come too late to be
// useful. Otherwise the caller must call endTurn at least once.
func (g Gate) Admit(ctx context.Context) (endTurn func(), ok bool) {
	select {
	case g.waiting <- struct{}{}:
		defer func() { <-g.waiting }()
	default:
		return nil, false
	}
	select {
	case g.served <- struct{}{}:
	case <-time.After(g.maxWait):
		return nil, false
	case <-ctx.Done():
		return nil, false
	}
	release := sync.OnceFunc(func() { <-g.served })
	expiry := time.AfterFunc(maxTurn, release)
	return func() { expiry.Stop(); release() }, true
}
