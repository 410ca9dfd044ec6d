package strong

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// AfterChange waits like c, a call of kind CallEvents, but occupies no goroutine meanwhile.
// It calls resume once, in a new goroutine, when a key in c.Range changes, c.Wait elapses, ctx
// ends or the Follower is closed. No key in the range has changed from c.Revision up to, but
// not including, the revision that resume receives.
//
// AfterChange returns false, and never calls resume, if c might not block.
func (f *Follower) AfterChange(ctx context.Context, c *client.StrongCall, resume func(revision uint64)) bool {
	span, from := machine.Span{Key: c.Range.Key, End: c.Range.End}, machine.Revision(c.Revision)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.unchangedLocked(span, from) {
		return false
	}
	// Unlike waitContext, leave no margin before the deadline of ctx. The caller would spin there.
	ctx, cancel := context.WithTimeout(ctx, time.Duration(min(c.Wait, maxWait.Milliseconds()))*time.Millisecond)
	w := f.waiters.add(span, cancel)
	context.AfterFunc(ctx, func() {
		f.mu.Lock()
		f.waiters.remove(w)
		if !f.closed { // otherwise the state may end in the middle of a revision
			from = cmp.Or(w.first, f.state.Status().Revision+1)
		}
		f.mu.Unlock()
		resume(uint64(from))
	})
	return true
}

// unchangedLocked reports whether a short scan proves that span has no changes at or after
// the given revision.
func (f *Follower) unchangedLocked(span machine.Span, from machine.Revision) bool {
	switch st := f.state.Status(); {
	case f.closed, from <= f.loaded, from < max(st.Compacted, f.droppedLocked()):
		return false
	case from > st.Revision:
		return from == st.Revision+1
	}
	changes, err := f.state.Events(from, scanStep)
	return err == nil && len(changes) < scanStep && !slices.ContainsFunc(changes, func(c *machine.Change) bool { return span.Contains(c.Key()) })
}
