package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/meshkv/meshkv/client"
)

// An errorClass is an index into errorClasses.
type errorClass int

// errorClasses maps each sentinel error to its API error code and HTTP status. The
// first match wins, so an unknown outcome is never reported as a plain timeout. The
// last row covers all other errors.
var errorClasses = [...]struct {
	err    error
	code   string
	status int
}{
	{nil, "ok", http.StatusOK},
	{client.ErrUnknownOutcome, "unknown_outcome", http.StatusGatewayTimeout},
	{client.ErrWriteConcern, "write_concern", http.StatusServiceUnavailable},
	{client.ErrNotFound, "not_found", http.StatusNotFound},
	{client.ErrTooLarge, "too_large", http.StatusRequestEntityTooLarge},
	{client.ErrBadRequest, "bad_request", http.StatusBadRequest},
	{client.ErrRights, "rights", http.StatusConflict},
	{client.ErrConflict, "conflict", http.StatusConflict},
	{client.ErrSessionLost, "session_lost", http.StatusConflict},
	{client.ErrNotHeld, "not_held", http.StatusConflict},
	{client.ErrPoolExhausted, "exhausted", http.StatusConflict},
	{client.ErrCompacted, "compacted", http.StatusGone},
	{client.ErrFutureRevision, "future_revision", http.StatusBadRequest},
	{client.ErrFull, "full", http.StatusInsufficientStorage},
	{client.ErrNeedsEventual, "needs_eventual", http.StatusPreconditionFailed},
	{client.ErrNeedsStrong, "needs_strong", http.StatusPreconditionFailed},
	{client.ErrWrongType, "wrong_type", http.StatusPreconditionFailed},
	{client.ErrDenied, "denied", http.StatusForbidden},
	{client.ErrFrozen, "frozen", http.StatusConflict},
	{client.ErrOverloaded, "overloaded", http.StatusTooManyRequests},
	{client.ErrNotCaughtUp, "not_caught_up", http.StatusServiceUnavailable},
	{client.ErrJoining, "joining", http.StatusServiceUnavailable},
	{client.ErrDraining, "draining", http.StatusServiceUnavailable},
	{client.ErrNoQuorum, "no_quorum", http.StatusServiceUnavailable},
	{client.ErrUnavailable, "unavailable", http.StatusServiceUnavailable},
	{client.ErrClosed, "draining", http.StatusServiceUnavailable}, // a closed backend means that the node is shutting down
	{client.ErrTimeout, "timeout", http.StatusGatewayTimeout},
	{context.DeadlineExceeded, "timeout", http.StatusGatewayTimeout},
	{context.Canceled, "canceled", 499}, // the client disconnected, so only metrics see this
	{nil, "internal", http.StatusInternalServerError},
}

const numErrorClasses = errorClass(len(errorClasses))

func classify(err error) errorClass {
	if err == nil {
		return 0
	}
	for i := errorClass(1); i < numErrorClasses-1; i++ {
		if errors.Is(err, errorClasses[i].err) {
			return i
		}
	}
	return numErrorClasses - 1
}

// writeConcernOf returns the WriteConcernError in err's chain, or nil.
func writeConcernOf(err error) *client.WriteConcernError {
	if c, ok := errors.AsType[*client.WriteConcernError](err); ok {
		return c
	}
	return nil
}

// writeFailure returns the error to report for a write that failed with err. A write
// that timed out or was canceled may still take effect, so writeFailure wraps such an
// error in ErrUnknownOutcome. It leaves ErrNoQuorum unchanged.
func writeFailure(err error) error {
	if err == nil || errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrNoQuorum) {
		return err
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, client.ErrTimeout) {
		return fmt.Errorf("%w: %w", client.ErrUnknownOutcome, err)
	}
	return err
}

// errUnsupported is the error for an operation that this node does not implement.
// Other nodes match on "does not know"; see reply.IsUnknownOperation.
func errUnsupported(o client.Operation) error {
	return fmt.Errorf("%w: this node does not know %v; it may run an older version of meshkv that lacks this operation", client.ErrBadRequest, o)
}

var (
	errTooManyWatches  = fmt.Errorf("%w: the node has reached its limit of open watches; close unused watches, or use another node", client.ErrOverloaded)
	errTooManyInflight = fmt.Errorf("%w: the node has reached its limit of request bytes in flight; send fewer large requests at a time", client.ErrOverloaded)
)
