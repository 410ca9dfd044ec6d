package strong

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/model/program"
	"github.com/meshkv/meshkv/storage"
)

// errorMap maps errors of the state machine, the Raft group and the disk to the errors
// of package client. The first match wins.
var errorMap = []struct{ is, as error }{
	{group.ErrUnknownOutcome, client.ErrUnknownOutcome},
	{machine.ErrTooLarge, client.ErrTooLarge},
	{program.ErrTooLarge, client.ErrTooLarge},
	{machine.ErrLevel, client.ErrTooLarge},
	{machine.ErrCompacted, client.ErrCompacted},
	{machine.ErrFutureRevision, client.ErrFutureRevision},
	{machine.ErrDuplicateKey, client.ErrBadRequest},
	{machine.ErrMalformed, client.ErrBadRequest},
	{machine.ErrKeyNotFound, client.ErrNotFound},
	{machine.ErrFenced, client.ErrFrozen},
	{machine.ErrNoSpace, client.ErrFull},
	{storage.ErrFull, client.ErrFull},
	{machine.ErrLeaseNotFound, client.ErrSessionLost},
	{machine.ErrLeaseOwner, client.ErrDenied},
	{machine.ErrLeaseExists, client.ErrConflict},
	{machine.ErrLocked, client.ErrConflict},
	{machine.ErrLockKind, client.ErrConflict},
	{machine.ErrNotHeld, client.ErrNotHeld},
	{machine.ErrTooManyWaiters, client.ErrOverloaded},
	{machine.ErrPoolNotFound, client.ErrNotFound},
	{machine.ErrPoolInUse, client.ErrConflict},
	{machine.ErrRequestForgotten, client.ErrUnknownOutcome},
	{group.ErrOverloaded, client.ErrOverloaded},
	{replica.ErrNoLeader, client.ErrNoQuorum},
	{group.ErrClosed, errGone},
	{replica.ErrWatchClosed, errGone},
	{context.DeadlineExceeded, client.ErrTimeout},
	{context.Canceled, client.ErrTimeout},
}

var errGone = fmt.Errorf("%w: the keyspace is no longer served here, because this node has closed its replica", client.ErrUnavailable)

// clientError wraps err in the corresponding error of package client, if there is one.
func clientError(err error) error {
	if errors.Is(err, machine.ErrPoolExhausted) {
		return fmt.Errorf("%w%.0w", err, client.ErrPoolExhausted) // the message already has the words of the class
	}
	for _, f := range errorMap {
		if !errors.Is(err, f.is) {
			continue
		}
		return fmt.Errorf("%w: %s%.0w", f.as, oldmessage.Detail(err, f.as.Error()), err) // matches both, and names the class once
	}
	return err
}

// callError is like clientError, for a call with the context ctx. A replica reports a missing
// leader whenever it gives up, but a caller that has canceled the call has learned nothing about
// the leader.
func callError(ctx context.Context, err error) error {
	switch {
	case !errors.Is(err, context.Canceled) || context.Cause(ctx) != context.Canceled:
		return clientError(err)
	case errors.Is(err, group.ErrUnknownOutcome):
		return fmt.Errorf("%w: the write may still be applied: %w", client.ErrUnknownOutcome, context.Canceled)
	}
	return context.Canceled
}
