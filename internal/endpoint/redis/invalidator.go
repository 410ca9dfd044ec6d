package redis

import "sync"

// maxPendingInvalidations limits the keys that wait to be invalidated at one connection.
// Beyond it, one message invalidates the client's whole cache.
const maxPendingInvalidations = 10_000

// An invalidator queues the invalidation messages of one connection. It never blocks its
// callers, and is safe for concurrent use.
//
// An invalidation must not overtake the reply that it invalidates, or the client would
// cache the old value indefinitely. So while the connection has unsent replies, messages are
// held back, and the connection sends them right after the replies.
type invalidator struct {
	wake    chan struct{} // signals the goroutine; closed by close
	running sync.WaitGroup

	mu     sync.Mutex // protects the fields below
	keys   []string
	all    bool // invalidate everything; keys is empty
	held   bool
	closed bool
}

// newInvalidator returns an invalidator that is held. It calls write, on a goroutine of its
// own, for messages that arrive while it is not held.
func newInvalidator(write func([]byte)) *invalidator {
	v := &invalidator{wake: make(chan struct{}, 1), held: true}
	v.running.Go(func() {
		for range v.wake {
			var out reply
			v.mu.Lock()
			if !v.held {
				v.drain(&out)
			}
			v.mu.Unlock()
			if len(out.b) > 0 {
				write(out.b)
			}
		}
	})
	return v
}

// invalidate queues the invalidation of one key.
func (v *invalidator) invalidate(key string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.all || v.closed:
	case len(v.keys) == maxPendingInvalidations:
		v.keys, v.all = nil, true
	default:
		v.keys = append(v.keys, key)
	}
	v.signal()
}

// invalidateAll queues the invalidation of the client's whole cache.
func (v *invalidator) invalidateAll() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.keys, v.all = nil, true
	v.signal()
}

// hold holds messages back, or releases them.
func (v *invalidator) hold(held bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.held = held
	v.signal()
}

// appendTo appends the queued messages to the replies of the connection.
func (v *invalidator) appendTo(out *reply) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.drain(out)
}

// signal wakes the goroutine if it has work. The caller must hold v.mu.
func (v *invalidator) signal() {
	if v.held || v.closed || !v.all && len(v.keys) == 0 {
		return
	}
	select {
	case v.wake <- struct{}{}:
	default:
	}
}

// drain moves the queued messages to out. The caller must hold v.mu.
func (v *invalidator) drain(out *reply) {
	if !v.all && len(v.keys) == 0 {
		return
	}
	out.v3 = true // tracking requires RESP3
	out.push(2)
	out.text("invalidate")
	if v.all {
		out.null()
	} else {
		out.texts(v.keys)
	}
	v.keys, v.all = nil, false
}

// close discards all later messages, and waits for the goroutine.
func (v *invalidator) close() {
	v.mu.Lock()
	v.keys, v.closed = nil, true
	close(v.wake)
	v.mu.Unlock()
	v.running.Wait()
}
