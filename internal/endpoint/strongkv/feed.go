package strongkv

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// MaxWait is the longest time for which one poll should block.
const MaxWait = 30 * time.Second

// minBackoff and maxBackoff bound the exponential backoff between polls that fail or do not
// block.
const minBackoff, maxBackoff = 20 * time.Millisecond, time.Second

// A Feed reads the changes to a range of keys in revision order, by long polling. It is not
// safe for concurrent use.
type Feed struct {
	keyspace *Keyspace
	call     CallFunc
	span     client.TxnGet
	next     uint64
	delay    time.Duration // how long Backoff sleeps
}

// Feed returns a feed of the changes to span, starting at the revision from. The feed polls
// with call.
func (k *Keyspace) Feed(call CallFunc, span client.TxnGet, from uint64) *Feed {
	return &Feed{keyspace: k, call: call, span: span, next: from}
}

// Next returns the revision at which the next poll starts. The feed has returned all changes
// before it.
func (f *Feed) Next() uint64 { return f.next }

func (f *Feed) request(block time.Duration) *client.StrongCall {
	return &client.StrongCall{Kind: client.CallEvents, Range: &f.span, Revision: f.next, Wait: block.Milliseconds()}
}

// Poll returns the next changes. If there are none yet, it blocks for at most the given
// duration. The feed advances to the revision after the reply's, unless the reply reports
// that the changes were compacted. A loop that polls must also call [Feed.Backoff].
func (f *Feed) Poll(ctx context.Context, block time.Duration) (client.StrongReply, error) {
	start := time.Now()
	reply, err := f.call(ctx, f.request(block))
	if err == nil && reply.Compacted == 0 {
		f.next = max(f.next, reply.Revision+1)
	}
	// A poll returns no changes without blocking if another node has served it, either because
	// too many calls are blocked there already, or because the local replica lacks the revision.
	if err != nil || len(reply.Changes) == 0 && time.Since(start) < min(block.Truncate(time.Millisecond), maxBackoff) {
		f.delay = backoff.Next(f.delay, minBackoff, maxBackoff)
	} else {
		f.delay = 0
	}
	return reply, err
}

// Backoff sleeps if the last poll failed, or returned no changes although it should have
// blocked. It returns an error if ctx ends the sleep.
func (f *Feed) Backoff(ctx context.Context) error {
	if f.delay == 0 {
		return nil
	}
	return wait.Sleep(ctx, f.delay)
}

// Await blocks until a key changes, and returns the revision of that change. It returns 0 at
// the deadline, unless that is zero, and client.ErrCompacted if the feed's next revision has
// been compacted. It does not retry a poll that fails.
func (f *Feed) Await(ctx context.Context, deadline time.Time) (revision uint64, err error) {
	remaining := func() time.Duration {
		if deadline.IsZero() {
			return MaxWait
		}
		return min(time.Until(deadline), MaxWait)
	}
	for remaining() >= time.Millisecond { // a poll cannot block for less
		switch reply, err := f.Poll(ctx, remaining()); {
		case err != nil:
			return 0, err
		case reply.Compacted != 0:
			return 0, client.ErrCompacted
		case len(reply.Changes) > 0:
			return reply.Changes[0].Revision, nil
		}
		f.delay = min(f.delay, remaining())
		if err := f.Backoff(ctx); err != nil {
			return 0, err
		}
	}
	return 0, wait.Sleep(ctx, remaining())
}

// Park waits like a poll of MaxWait, but occupies no goroutine meanwhile. When that poll
// would have returned, Park calls resume in a new goroutine, which then owns the feed and
// can poll without blocking. Park returns false, and never calls resume, if the node has no
// ordered replica or the poll might not block.
//
// Park checks no permissions, but a client learns nothing until the next poll.
func (f *Feed) Park(ctx context.Context, resume func()) bool {
	k := f.keyspace
	return k.node != nil && k.node.AfterStrongChange(ctx, k.name, f.request(MaxWait), func(next uint64) {
		f.next = next
		resume()
	})
}
