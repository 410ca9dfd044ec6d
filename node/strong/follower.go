package strong

import (
	"bytes"
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/program"
)

// followerHistory bounds the history of a Follower, in bytes. When the history exceeds
// the bound, the oldest eighth is discarded.
const followerHistory = 64 << 20

// A Follower is a strong keyspace at a node without a Raft replica. Its owner fills it
// with a server's replies to CallRange and CallEvents, so it is always at one revision
// of the keyspace, and has every change of its recent history in order. It answers the
// calls that accept stale data exactly as a Raft replica at that revision would.
//
// A Follower is safe for concurrent use.
type Follower struct {
	level func(nodes ...string) int

	mu       sync.Mutex // protects the fields below
	state    *machine.Follower
	loaded   machine.Revision // revision of the initial state; the history starts after it
	dropped  machine.Revision // the servers have compacted the history before this revision
	term     uint64           // highest Raft term that a server has reported
	waiters  waiterSet
	advanced chan struct{} // closed when the revision changes; nil if no call of Await is blocked
	closed   bool
}

// NewFollower returns a Follower without keys at the given revision. The caller must
// Load the keys of that revision before it uses any other method. For level, see [New].
func NewFollower(revision uint64, level func(nodes ...string) int) *Follower {
	r := machine.Revision(revision)
	return &Follower{level: level, state: machine.NewFollower(r), loaded: r, waiters: newWaiterSet()}
}

// Load adds entries to the initial state.
func (f *Follower) Load(entries []client.StrongEntry) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range entries {
		f.state.Load(machineEntryOf(&entries[i], bytes.Clone(entries[i].Value)))
	}
}

// machineEntryOf is the inverse of strongEntryOf, with the given value. A value that is
// kept must be a copy, because the values of a reply share one large buffer.
func machineEntryOf(e *client.StrongEntry, value []byte) *machine.Entry {
	return &machine.Entry{
		Key: e.Key, Value: value, Create: machine.Revision(e.Create), Mod: machine.Revision(e.Mod), Version: e.Version,
		Lease: machine.LeaseID(e.Session), Modified: crdt.HLCAt(e.ModifiedMillis), Expires: e.ExpiresMillis, Flags: e.Flags, LockIndex: e.LockIndex,
	}
}

// Apply applies a reply to CallEvents for all keys, from the revision after
// [Follower.Revision] on. The reply must consist of complete transactions. If its changes
// do not continue the Follower's history, Apply closes the Follower and returns
// machine.ErrDiverged.
func (f *Follower) Apply(reply *client.StrongReply) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.state.Status().Revision
	for i := range reply.Changes {
		in := &reply.Changes[i]
		c := &machine.Change{Revision: machine.Revision(in.Revision), Expired: in.Expired}
		if in.Prev != nil {
			c.Prev = machineEntryOf(in.Prev, nil) // only compared with the current entry
		}
		if in.Next != nil {
			c.Next = machineEntryOf(in.Next, bytes.Clone(in.Next.Value))
		}
		if c.Revision <= before || c.Prev == nil && c.Next == nil || f.state.Apply(c) != nil {
			f.closeLocked()
			return machine.ErrDiverged
		}
		f.waiters.wake(c)
	}
	f.state.Reach(machine.Revision(reply.Revision))
	f.term = max(f.term, reply.Term)
	f.state.Compact(f.dropped)
	if f.state.Status().History > followerHistory {
		f.state.Compact(f.state.View().CompactionTarget(followerHistory - followerHistory/8))
	}
	f.announceLocked()
	return nil
}

// announceLocked wakes the callers of Await.
func (f *Follower) announceLocked() {
	if f.advanced != nil {
		close(f.advanced)
		f.advanced = nil
	}
}

// Observe records what a server has reported: its Raft term, and the revision before
// which it has compacted the history. Lower values than the known ones have no effect.
func (f *Follower) Observe(term, compacted uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.term, f.dropped = max(f.term, term), max(f.dropped, machine.Revision(compacted))
	f.state.Compact(f.dropped)
}

// Revision returns the revision that the Follower has reached.
func (f *Follower) Revision() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return uint64(f.state.Status().Revision)
}

// Await blocks until the Follower has reached the given revision. It returns false if
// ctx ends or the Follower is closed first.
func (f *Follower) Await(ctx context.Context, revision uint64) bool {
	for {
		f.mu.Lock()
		if closed := f.closed; closed || uint64(f.state.Status().Revision) >= revision {
			f.mu.Unlock()
			return !closed
		}
		if f.advanced == nil {
			f.advanced = make(chan struct{})
		}
		advanced := f.advanced
		f.mu.Unlock()
		select {
		case <-advanced:
		case <-ctx.Done():
			return false
		}
	}
}

// Close makes the Follower decline all calls, including those that are blocked. It may be
// called more than once.
func (f *Follower) Close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeLocked()
}

func (f *Follower) closeLocked() {
	f.closed = true
	f.waiters.wakeAll()
	f.announceLocked()
}

// ErrDeclined means that a [Follower] cannot answer a call, although a server may be
// able to.
var ErrDeclined = errors.New("the local replica does not have the requested revision")

// AcceptsStale reports whether c only reads keys and accepts a state that is not the
// latest, so that a [Follower] can answer it.
func AcceptsStale(c *client.StrongCall) bool {
	switch c.Kind {
	case client.CallEvents:
		return c.Range != nil
	case client.CallRange:
		return c.Local && c.Range != nil
	case client.CallStatus:
		return c.Local
	case client.CallTxn:
		return c.Local && c.Txn != nil && c.Txn.Check() == nil && !c.Txn.Changes() && !testsLocks(c.Txn)
	case client.CallProgram:
		return c.Local && c.Check() == nil && !c.Program.Writes() && len(c.Program.Guards) == 0
	}
	return false
}

// testsLocks reports whether t compares a fencing token.
func testsLocks(t *client.Txn) bool {
	nested := func(op client.TxnOp) bool { return op.Txn != nil && testsLocks(op.Txn) }
	return slices.ContainsFunc(t.Compares, func(c client.Compare) bool { return c.Target == client.TargetToken }) ||
		slices.ContainsFunc(t.Then, nested) || slices.ContainsFunc(t.Else, nested)
}

// Call executes a call for which [AcceptsStale] is true. It returns ErrDeclined if the
// Follower is closed, or if the call needs a revision that only the servers have.
func (f *Follower) Call(ctx context.Context, c *client.StrongCall) (reply client.StrongReply, err error) {
	if c.Kind == client.CallEvents {
		return f.events(ctx, c)
	}
	f.mu.Lock()
	if f.closed {
		f.mu.Unlock()
		return reply, ErrDeclined
	}
	view, term, dropped := f.state.View(), f.term, f.droppedLocked()
	f.mu.Unlock()
	switch c.Kind {
	case client.CallRange:
		reply, err = rangeAt(view, c)
	case client.CallTxn:
		reply, err = (&Space{level: f.level}).txnAt(view, c)
	case client.CallProgram:
		at := view.At(machine.Time{Clock: time.Now().UnixMilli()}) // no key expires by this clock, because the entries have no Deadline
		reply.Revision = at.Revision()
		reply.Outcome, _, err = program.Evaluate(at, c.Program)
		err = clientError(err)
	default:
		reply = client.StrongReply{Revision: uint64(view.Status().Revision), Compacted: uint64(dropped)}
	}
	goneEverywhere := dropped >= view.Status().Compacted || c.Kind == client.CallRange && c.Range.Revision < uint64(dropped)
	if errors.Is(err, client.ErrFutureRevision) || errors.Is(err, client.ErrCompacted) && !goneEverywhere {
		return reply, ErrDeclined
	}
	reply.Term = term
	return reply, err
}

// droppedLocked returns the revision before which calls fail with ErrCompacted. It is
// never above the current revision, so that a compaction does not end the watches of a
// Follower that is merely a few changes behind.
func (f *Follower) droppedLocked() machine.Revision {
	return min(f.dropped, f.state.Status().Revision)
}

// Dump returns replies from which a copy of the Follower can be built. The first ones
// are pages of CallRange at the oldest revision that the Follower has, for NewFollower
// and Load. The remaining ones have no Txn.Results, and are for Apply.
func (f *Follower) Dump() iter.Seq2[client.StrongReply, error] {
	f.mu.Lock()
	view, term, closed := f.state.View(), f.term, f.closed
	f.mu.Unlock()
	st := view.Status()
	return func(yield func(client.StrongReply, error) bool) {
		if closed { // the state may end in the middle of a revision
			yield(client.StrongReply{}, ErrDeclined)
			return
		}
		get := &client.TxnGet{End: "\x00", Revision: uint64(st.Compacted)}
		for more := true; more; {
			page, err := rangeAt(view, &client.StrongCall{Range: get})
			page.Revision = get.Revision
			if !yield(page, err) || err != nil {
				return
			}
			read := &page.Txn.Results[0]
			if more = read.More; more {
				get.Key = read.Entries[len(read.Entries)-1].Key + "\x00"
			}
		}
		for from := st.Compacted + 1; from <= st.Revision; {
			changes, err := view.Events(from, 1) // one revision
			reply := client.StrongReply{Revision: uint64(st.Revision)}
			for _, c := range changes {
				reply.Changes, reply.Revision = append(reply.Changes, changeOf(c)), uint64(c.Revision)
			}
			if !yield(reply, err) || err != nil {
				return
			}
			from = machine.Revision(reply.Revision) + 1
		}
		yield(client.StrongReply{Revision: uint64(st.Revision), Term: term}, nil)
	}
}
