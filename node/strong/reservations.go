package strong

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/reservation"
)

// SetReservations makes s respect what lease sessions held when an earlier keyspace with its name was
// removed. It must precede all calls, and is not covered by the compatibility promise.
func (s *Space) SetReservations(source reservation.Source) { s.reserved = source }

// releasePoll is how soon a waiting call notices that a reservation was released.
const releasePoll = time.Second

// admit waits while c would grant something that is reserved. It returns the call to execute, or nil for a
// lock request that has to be repeated.
func (s *Space) admit(ctx context.Context, c *client.StrongCall) (*client.StrongCall, error) {
	if err := s.awaitMove(ctx, c); err != nil {
		return nil, err
	}
	admitted, remaining := s.reservedFor(c)
	if remaining <= 0 {
		return admitted, nil
	}
	isLock := c.Kind == client.CallAcquire
	if isLock && c.Try {
		return nil, errReserved(client.ErrConflict, remaining)
	}
	limit := maxWait.Milliseconds()
	if isLock {
		limit = c.Wait
	}
	waiting, cancel := waitContext(ctx, limit)
	defer cancel()
	for wait.Sleep(waiting, min(remaining, releasePoll)) == nil {
		if admitted, remaining = s.reservedFor(c); remaining <= 0 {
			return admitted, nil
		}
	}
	switch {
	case ctx.Err() != nil:
		return nil, callError(ctx, ctx.Err())
	case isLock:
		return nil, nil
	}
	return nil, errReserved(client.ErrUnavailable, remaining)
}

const (
	movePoll = 20 * time.Millisecond
	// maxMoveWait ends before a client abandons an attempt, whose outcome would then be unknown.
	maxMoveWait = 4 * time.Second
)

// awaitMove makes a write wait while a restore moves keys into the keyspace, unless it belongs to that restore.
func (s *Space) awaitMove(ctx context.Context, c *client.StrongCall) error {
	if s.reserved == nil || !c.Changes() || !s.reserved.Moving() {
		return nil
	}
	if _, restores := author.Of(ctx).SplitClient(); restores {
		return nil
	}
	waiting, cancel := waitContext(ctx, maxMoveWait.Milliseconds())
	defer cancel()
	for s.reserved.Moving() {
		if wait.Sleep(waiting, movePoll) != nil {
			return fmt.Errorf("%w: keyspace %s is being restored; retry in a few seconds", client.ErrUnavailable, s.name)
		}
	}
	return nil
}

// reservedFor returns the call to execute for c, and how long that has to wait.
func (s *Space) reservedFor(c *client.StrongCall) (_ *client.StrongCall, remaining time.Duration) {
	switch {
	case s.reserved == nil:
	case c.Kind == client.CallAcquire:
		remaining = s.reserved.Remaining(reservation.Lock, c.Name)
	case c.Kind == client.CallTxn && c.Txn != nil:
		remaining = s.txnReserved(c.Txn, false)
	case c.Kind == client.CallProgram && c.Program != nil:
		c, remaining = s.programReserved(c)
	}
	return c, remaining
}

const whyReserved = "a client held this when the keyspace was removed, and may still be running"

func errReserved(cause error, remaining time.Duration) error {
	return fmt.Errorf("%w: %s; retry in %s, or end the wait with 'meshkv locks release'", cause, whyReserved, roundUp(remaining))
}

func roundUp(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

func (s *Space) keyReserved(key string) time.Duration {
	return max(s.reserved.Remaining(reservation.Key, key), s.reserved.Remaining(reservation.Directory, reservation.DirectoryOf(key)))
}

// reservedHolder describes the reservations of a name as a delayed holder without a session, or returns nil.
func (s *Space) reservedHolder(view *machine.View, name string) []client.LockHolder {
	if s.reserved == nil {
		return nil
	}
	var remaining time.Duration
	for _, kind := range [...]reservation.Kind{reservation.Lock, reservation.Directory, reservation.Key} {
		remaining = max(remaining, s.reserved.Remaining(kind, name))
	}
	for _, b := range s.reserved.Blocks(name) {
		remaining = max(remaining, b.Remaining)
	}
	text := reservedLabel
	if remaining > 0 {
		text = fmt.Sprintf("reserved for %s: %s", roundUp(remaining), whyReserved)
	} else if !hasReservedBlocks(view, name) { // an interrupted release leaves some
		return nil
	}
	return []client.LockHolder{{Mode: client.Exclusive, Delayed: true, Value: []byte(text)}}
}

// release executes client.CallRelease. Without a token, it ends the reservations of the name.
func (s *Space) release(ctx context.Context, c *client.StrongCall, q machine.Request) (client.StrongReply, error) {
	if c.Token == 0 && s.reserved != nil {
		view, err := s.view(ctx, false)
		if err != nil {
			return client.StrongReply{}, err
		}
		if s.reservedHolder(view, c.Name) != nil {
			return client.StrongReply{}, s.releaseReserved(ctx, c)
		}
	}
	return s.simpleCommand(ctx, owned(c, &machine.Release{Name: c.Name, Token: machine.Token(c.Token)}), q)
}

// releaseReserved ends the reservations of the name in c. Like revoking another client's session, that
// takes write permission on the whole keyspace.
func (s *Space) releaseReserved(ctx context.Context, c *client.StrongCall) error {
	if c.Client != "" && !c.Any {
		return fmt.Errorf("%w: releasing what another client held requires write permission on the whole keyspace", client.ErrDenied)
	}
	if err := s.reserved.Release(c.Name); err != nil {
		return err
	}
	return s.freeReservedBlocks(ctx, c.Name)
}

// txnReserved returns the longest reservation of a key that t binds to a session on a condition. An
// unconditional put excludes no other client, so it cannot acquire a lock.
func (s *Space) txnReserved(t *client.Txn, conditional bool) (remaining time.Duration) {
	conditional = conditional || len(t.Compares) > 0
	for _, ops := range [...][]client.TxnOp{t.Then, t.Else} {
		for _, o := range ops {
			if o.Txn != nil {
				remaining = max(remaining, s.txnReserved(o.Txn, conditional))
			} else if conditional && o.Put != nil && o.Put.Session != 0 {
				remaining = max(remaining, s.keyReserved(o.Put.Key))
			}
		}
	}
	return remaining
}

// programReserved is like txnReserved. Consul's clients expect no wait, so in the returned call, the steps
// that acquire a reserved key fail as if it were held.
func (s *Space) programReserved(c *client.StrongCall) (_ *client.StrongCall, remaining time.Duration) {
	original := c
	for i := range original.Program.Steps {
		step := &original.Program.Steps[i]
		switch {
		case step.Op == program.OpSet && step.Session != 0 && step.If != program.Always:
			remaining = max(remaining, s.keyReserved(step.Key))
		case step.Op == program.OpAcquire && s.keyReserved(step.Key) > 0:
			if c == original {
				c = new(*original)
				c.Program = &program.Program{Guards: original.Program.Guards, Steps: slices.Clone(original.Program.Steps)}
			}
			c.Program.Steps[i].If, c.Program.Steps[i].Mod = program.IfMod, math.MaxUint64
		}
	}
	return c, remaining
}
