package strong

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/internal/model/reservation"
)

// SetReservations makes s respect what lease sessions held when an earlier keyspace with its name was
// removed. remaining returns for how long something is still reserved. SetReservations must precede all
// calls, and is not covered by the compatibility promise.
func (s *Space) SetReservations(remaining func(reservation.Kind, string) time.Duration) {
	s.reserved = remaining
}

// admit waits while c would grant something that is reserved. It returns the call to execute, or nil for a
// lock request that has to be repeated.
func (s *Space) admit(ctx context.Context, c *client.StrongCall) (*client.StrongCall, error) {
	var remaining time.Duration
	switch {
	case s.reserved == nil:
	case c.Kind == client.CallAcquire:
		remaining = s.reserved(reservation.Lock, c.Name)
	case c.Kind == client.CallAllocate:
		remaining = s.reserved(reservation.Pool, c.Name)
	case c.Kind == client.CallTxn && c.Txn != nil:
		remaining = s.txnReserved(c.Txn, false)
	case c.Kind == client.CallProgram && c.Program != nil:
		c, remaining = s.programReserved(c)
	}
	if remaining <= 0 {
		return c, nil
	}
	isLock := c.Kind == client.CallAcquire
	if isLock && c.Try {
		return nil, errReserved(client.ErrConflict, remaining)
	}
	limit := maxWait.Milliseconds()
	if isLock {
		limit = c.Wait
	}
	began := time.Now()
	waiting, cancel := waitContext(ctx, limit)
	defer cancel()
	switch {
	case wait.Sleep(waiting, remaining) == nil:
		return c, nil
	case ctx.Err() != nil:
		return nil, callError(ctx, ctx.Err())
	case isLock:
		return nil, nil
	}
	return nil, errReserved(client.ErrUnavailable, remaining-time.Since(began))
}

func errReserved(cause error, remaining time.Duration) error {
	return fmt.Errorf("%w: a client held this lock or lease when the keyspace was removed, and may still be running; retry in %s",
		cause, remaining.Truncate(time.Second)+time.Second)
}

func (s *Space) keyReserved(key string) time.Duration {
	return max(s.reserved(reservation.Key, key), s.reserved(reservation.Directory, reservation.DirectoryOf(key)))
}

// txnReserved returns the longest reservation of a key that t binds to a session on a condition. An
// unconditional put excludes nobody, so it cannot acquire a lock.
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
