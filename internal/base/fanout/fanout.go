// Package fanout runs functions concurrently, with a limit on how many run at once.
package fanout

import "sync"

// A Group is a [sync.WaitGroup] with a limit on its running goroutines.
type Group struct {
	wg      sync.WaitGroup
	permits chan struct{} // has an element for each running goroutine
}

// New returns a group that runs at most limit functions at once. limit must be positive.
func New(limit int) *Group { return &Group{permits: make(chan struct{}, limit)} }

// Go waits until the group is below its limit, and then calls f in a new goroutine.
func (g *Group) Go(f func()) {
	g.permits <- struct{}{}
	g.wg.Go(func() {
		defer func() { <-g.permits }()
		f()
	})
}

// Wait waits until all functions have returned.
func (g *Group) Wait() { g.wg.Wait() }
