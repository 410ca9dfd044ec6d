package strong

import (
	"context"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// scanStep is the number of changes after which a scan of the history checks its result,
// and a Follower releases its lock.
const scanStep = 1024

// events executes client.CallEvents.
func (f *Follower) events(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	span := machine.Span{Key: c.Range.Key, End: c.Range.End}
	waiting, cancel := waitContext(ctx, c.Wait)
	defer cancel()
	for from := machine.Revision(c.Revision); ; {
		f.mu.Lock()
		st := f.state.Status()
		reply.Revision, reply.Term = uint64(st.Revision), f.term
		switch {
		case !f.closed && from < f.droppedLocked():
			reply.Compacted = uint64(f.droppedLocked())
			f.mu.Unlock()
			return reply, nil
		case f.closed, from < st.Compacted && st.Compacted > 1, from <= f.loaded && f.loaded > 1, from > st.Revision+1: // revision 1 has no changes
			f.mu.Unlock()
			return client.StrongReply{}, ErrDeclined
		case from > st.Revision:
			woken := make(chan struct{}, 1)
			w := f.waiters.add(span, func() { wait.Notify(woken) })
			f.mu.Unlock()
			var revision machine.Revision
			if from, revision, err = f.awaitChange(waiting, w, woken); from == 0 {
				if reply.Revision = uint64(revision); err == nil {
					err = clientError(ctx.Err())
				}
				return reply, err
			}
			continue
		}
		changes, err := f.state.Events(max(from, st.Compacted), scanStep)
		f.mu.Unlock()
		if err != nil {
			return reply, clientError(err)
		}
		if len(changes) >= scanStep {
			reply.Revision = uint64(changes[len(changes)-1].Revision)
		}
		if !appendChanges(&reply, span, changes, c) || len(reply.Changes) > 0 {
			return reply, nil
		}
		from = machine.Revision(reply.Revision) + 1
	}
}

// awaitChange blocks until w is woken or ctx ends, and then removes w. It returns the
// revision of the first change in w's span, or 0 if there has been none up to the
// current revision, which it also returns.
func (f *Follower) awaitChange(ctx context.Context, w *waiter, woken <-chan struct{}) (first, current machine.Revision, err error) {
	select {
	case <-woken:
	case <-ctx.Done():
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiters.remove(w)
	if f.closed {
		return 0, 0, ErrDeclined
	}
	return w.first, f.state.Status().Revision, nil
}

// A waiter is a call that is blocked until a key in its span changes.
type waiter struct {
	span  machine.Span
	first machine.Revision // revision of the first change in the span, or 0
	wake  func()           // must not block; may be called more than once
}

// A waiterSet indexes waiters by the common prefix of their keys, so that a change costs
// one lookup per distinct prefix length, however many waiters there are.
type waiterSet struct {
	byPrefix map[string]map[*waiter]struct{}
	lengths  map[int]int // number of prefixes of each length
}

func newWaiterSet() waiterSet {
	return waiterSet{make(map[string]map[*waiter]struct{}), make(map[int]int)}
}

func (s *waiterSet) add(span machine.Span, wake func()) *waiter {
	w, prefix := &waiter{span: span, wake: wake}, span.Prefix()
	if s.byPrefix[prefix] == nil {
		s.byPrefix[prefix] = make(map[*waiter]struct{})
		s.lengths[len(prefix)]++
	}
	s.byPrefix[prefix][w] = struct{}{}
	return w
}

func (s *waiterSet) remove(w *waiter) {
	prefix := w.span.Prefix()
	if delete(s.byPrefix[prefix], w); len(s.byPrefix[prefix]) > 0 {
		return
	}
	delete(s.byPrefix, prefix)
	if s.lengths[len(prefix)]--; s.lengths[len(prefix)] == 0 {
		delete(s.lengths, len(prefix))
	}
}

// wake wakes the waiters whose span contains the key of c.
func (s *waiterSet) wake(c *machine.Change) {
	key := c.Key()
	for n := range s.lengths {
		if n > len(key) {
			continue
		}
		for w := range s.byPrefix[key[:n]] {
			if w.first == 0 && w.span.Contains(key) {
				w.first = c.Revision
				w.wake()
			}
		}
	}
}

func (s *waiterSet) wakeAll() {
	for _, waiters := range s.byPrefix {
		for w := range waiters {
			w.wake()
		}
	}
}
