package strong

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/protocol"
)

// replyBytes limits the size of the entries in one reply. The last entry may exceed it.
const replyBytes = 2 << 20

var errNoRange = fmt.Errorf("%w: no range given: this call requires a key range", client.ErrBadRequest)

// readRange executes client.CallRange. It reads as many keys as fit in a reply, at one
// revision.
func (s *Space) readRange(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	if c.Range == nil {
		return reply, errNoRange
	}
	view, err := s.view(ctx, c.Local)
	if err != nil {
		return reply, err
	}
	return rangeAt(view, c)
}

// rangeAt reads c.Range, which must not be nil, from view.
func rangeAt(view *machine.View, c *client.StrongCall) (reply client.StrongReply, err error) {
	if c.Range.Order != (client.TxnOrder{}) {
		return reply, fmt.Errorf("%w: only a transaction can sort or filter a range", client.ErrBadRequest)
	}
	reply.Revision = uint64(view.Status().Revision)
	get, size := getOf(c.Range), 0
	var out client.TxnOpResult
	if get.Count {
		counted, err := view.Range(&machine.Get{Span: get.Span, Revision: get.Revision, NoEntries: true})
		if err != nil {
			return reply, clientError(err)
		}
		get.Count, out.Count = false, counted.Count
	}
	limit := c.Range.Limit
	if limit > 0 {
		limit++ // fetch one extra to learn whether there are more
	}
	for e, err := range scan(view, *get, limit) {
		if err != nil {
			return reply, err
		}
		if n := len(out.Entries); n > 0 && n == c.Range.Limit || size > replyBytes {
			out.More = true
			break
		}
		out.Entries = append(out.Entries, strongEntryOf(e))
		size += e.Size()
	}
	reply.Txn = client.TxnResult{Succeeded: true, Revision: reply.Revision, Results: []client.TxnOpResult{out}}
	return reply, nil
}

// events executes client.CallEvents. It returns the changes to the keys in c.Range,
// starting at revision c.Revision. If there are none yet, it waits up to c.Wait for
// one.
func (s *Space) events(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	if c.Range == nil {
		return reply, errNoRange
	}
	span := machine.Span{Key: c.Range.Key, End: c.Range.End}
	from := machine.Revision(c.Revision)
	switch view, err := s.r.ReplayedView(ctx); {
	case err != nil:
		return reply, clientError(err)
	case view != nil && from <= view.Status().Revision:
		return eventsAt(view, c)
	}
	w, err := s.r.WatchSpan(span, from)
	if errors.Is(err, machine.ErrFutureRevision) { // the revision may come from a replica that is ahead; catch up and try again
		if _, err := s.view(ctx, false); err != nil {
			return reply, err
		}
		w, err = s.r.WatchSpan(span, from)
	}
	if errors.Is(err, machine.ErrCompacted) {
		st := s.r.Status()
		return client.StrongReply{Revision: uint64(st.Revision), Compacted: uint64(st.Compacted)}, nil
	}
	if err != nil {
		return reply, clientError(err)
	}
	defer w.Close()
	wait, cancel := waitContext(ctx, c.Wait)
	defer cancel()
	for {
		changes, err := w.Next(wait)
		if !appendChanges(&reply, span, changes, c) {
			return reply, nil
		}
		switch reply.Revision = uint64(w.Progress()); {
		case errors.Is(err, machine.ErrCompacted): // report this even if the wait has ended
			reply.Compacted = uint64(s.r.Status().Compacted)
			return reply, nil
		case len(reply.Changes) > 0, err != nil && wait.Err() != nil && ctx.Err() == nil:
			return reply, nil
		case err != nil:
			return reply, clientError(err)
		}
	}
}

// appendChanges adds to the reply the changes whose keys are in span. It skips the
// first req.First changes of revision req.Revision, which the caller has already
// received.
//
// It returns false if the reply is full. The reply then ends with a complete
// transaction, unless its first transaction alone is too large to fit.
func appendChanges(reply *client.StrongReply, span machine.Span, changes []*machine.Change, req *client.StrongCall) bool {
	size, skip := 0, req.First
	for _, change := range changes {
		if !span.Contains(change.Key()) {
			continue
		}
		if skip > 0 && uint64(change.Revision) == req.Revision {
			skip--
			continue
		}
		if size += change.Size(); size > replyBytes && len(reply.Changes) > 0 {
			begin := slices.IndexFunc(reply.Changes, func(added client.StrongChange) bool { return added.Revision == uint64(change.Revision) })
			if begin > 0 { // drop the incomplete transaction; the earlier ones are complete
				reply.Changes = reply.Changes[:begin]
			}
			reply.Revision, reply.Part = uint64(change.Revision)-1, begin == 0
			return false
		}
		reply.Changes = append(reply.Changes, changeOf(change))
	}
	return true
}

func changeOf(c *machine.Change) client.StrongChange {
	out := client.StrongChange{Revision: uint64(c.Revision), Key: c.Key(), Expired: c.Expired}
	if c.Prev != nil {
		prev := strongEntryOf(c.Prev)
		out.Prev = &prev
	}
	if c.Next != nil {
		next := strongEntryOf(c.Next)
		out.Next = &next
	}
	return out
}

// sessions executes client.CallSessions, which lists the live sessions.
func (s *Space) sessions(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	view, err := s.view(ctx, c.Local)
	if err != nil {
		return reply, err
	}
	view.Leases(func(l *machine.Lease) bool {
		if l.Options.Release || !c.Spec.Release {
			reply.Sessions = append(reply.Sessions, client.SessionID(l.ID))
		}
		return true
	})
	reply.Revision = uint64(view.Status().Revision)
	return reply, nil
}

// session executes client.CallSession, which describes one session.
func (s *Space) session(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	if err := s.checkOwner(ctx, c); err != nil {
		return reply, err
	}
	view, err := s.view(ctx, false)
	if err != nil {
		return reply, err
	}
	id := machine.LeaseID(c.Session)
	lease := view.Lease(id)
	if lease == nil {
		return reply, clientError(machine.ErrLeaseNotFound)
	}
	left := time.Duration(lease.TTL) * time.Millisecond
	if s.level() >= protocol.StrongRemaining {
		if left, err = s.r.TimeToLive(ctx, id); err != nil {
			return reply, clientError(err)
		}
	}
	return client.StrongReply{
		Session: c.Session, TTL: int64(lease.TTL), Left: left.Milliseconds(), Keys: view.Attached(id), Revision: uint64(view.Status().Revision),
		Origin: s.sessionOrigin(ctx, lease),
		Spec:   client.SessionSpec{Release: lease.Options.Release, LockDelay: int64(lease.Options.LockDelay), Info: lease.Options.Info},
	}, nil
}

// maxListedLocks limits the names that one CallLocks returns.
const maxListedLocks = 100

// locks executes client.CallLocks, which lists the locks that have holders or waiters.
func (s *Space) locks(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	view, err := s.view(ctx, false)
	if err != nil {
		return reply, err
	}
	return client.StrongReply{Keys: view.Locks(c.Name, maxListedLocks), Revision: uint64(view.Status().Revision)}, nil
}
