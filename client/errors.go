package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/meshkv/meshkv/client/wire"
	"github.com/meshkv/meshkv/internal/model/op"
)

// Errors that any operation can return, whether embedded or remote. Match them with
// errors.Is.
var (
	ErrNotFound       = errors.New("not found")
	ErrBadRequest     = errors.New("bad request")
	ErrTooLarge       = errors.New("too large")
	ErrConflict       = errors.New("conflict")
	ErrNeedsStrong    = errors.New("needs a strong keyspace")
	ErrWrongType      = errors.New("key has another type")
	ErrDenied         = errors.New("denied")
	ErrFrozen         = errors.New("keyspace is frozen") // an operator has disabled writes
	ErrOverloaded     = errors.New("overloaded: try again later")
	ErrNotCaughtUp    = errors.New("not caught up with the token")
	ErrJoining        = errors.New("joining: the initial sync is not complete")
	ErrDraining       = errors.New("draining: the node is stopping")
	ErrNoQuorum       = errors.New("no quorum")
	ErrUnavailable    = errors.New("node not reachable")
	ErrTimeout        = errors.New("timeout")
	ErrUnknownOutcome = errors.New("outcome unknown") // the write may or may not have been applied
	ErrClosed         = errors.New("closed")
)

// ErrNoKeyspace means that the node knows no keyspace with that name. It matches
// ErrNotFound, which is what older nodes return in this case. If the node cannot tell yet
// whether a strong keyspace exists, the error also matches ErrJoining.
var ErrNoKeyspace = fmt.Errorf("%w: no such keyspace", ErrNotFound)

// isAbsent reports whether err shows that a key or keyspace does not exist.
func isAbsent(err error) bool { return errors.Is(err, ErrNotFound) && !errors.Is(err, ErrJoining) }

// ErrNotUpgraded means that a call needs a feature that some member of the cluster does not
// support yet. The call was not executed. The error matches ErrBadRequest.
var ErrNotUpgraded = fmt.Errorf("%w: not supported until all nodes of the cluster run this version", ErrBadRequest)

// A ConflictError means that a conditional write to a strong keyspace failed because
// the key has a different version. It matches ErrConflict. Older nodes return only
// ErrConflict.
type ConflictError struct {
	Version Version // the key's current version; zero if the key does not exist
}

func (e *ConflictError) Error() string {
	if e.Version.IsZero() {
		return fmt.Sprintf("%v: the write requires a specific version of the key, but there is no such key", ErrConflict)
	}
	return fmt.Sprintf("%v: the key has version %s", ErrConflict, e.Version)
}

// Unwrap returns ErrConflict.
func (e *ConflictError) Unwrap() error { return ErrConflict }

// Errors of strong keyspaces.
var (
	ErrSessionLost    = errors.New("session lost")                    // the session expired, was closed or is unknown
	ErrNotHeld        = errors.New("not held")                        // the fencing token or allocation token is invalid or outdated
	ErrCompacted      = errors.New("revision was compacted")          // the revision is older than the retained history
	ErrFutureRevision = errors.New("revision is in the future")       // the keyspace has not reached the revision yet
	ErrFull           = errors.New("keyspace is full")                // the quota or disk is full; reads and deletes still work
	ErrPoolExhausted  = errors.New("nothing suitable is free")        // the pool has no free block that fits
	ErrNeedsEventual  = errors.New("not offered by strong keyspaces") // the full message suggests an alternative
)

// A nodeError is an error returned by a remote node. It has the node's message and
// unwraps to the sentinel for its error code.
type nodeError struct {
	message string
	err     error
}

func (e *nodeError) Error() string { return e.message }
func (e *nodeError) Unwrap() error { return e.err }

// SentByNode implements [oldmessage.NodeError].
func (*nodeError) SentByNode() {}

// remoteError converts an error reply to an error that matches the sentinel for its
// code.
func remoteError(f *wire.Failure) error {
	if f.Code == "write_concern" {
		return &nodeError{f.Message, &WriteConcernError{Acked: int(min(f.Acked, math.MaxInt32)), Want: int(min(f.Want, math.MaxInt32))}}
	}
	if f.Code == "unknown_outcome" { // a node of version 0.5 may add the detail of a rejected retry
		return &nodeError{f.Message, ErrUnknownOutcome}
	}
	if f.Detail == NoKeyspaceDetail && f.Code == "joining" {
		return &nodeError{f.Message, errors.Join(ErrJoining, ErrNoKeyspace)}
	}
	if f.Detail == NoKeyspaceDetail {
		return &nodeError{f.Message, ErrNoKeyspace}
	}
	if f.Detail == notUpgradedDetail {
		return &nodeError{f.Message, ErrNotUpgraded}
	}
	if version, ok := strings.CutPrefix(f.Detail, versionDetail); ok {
		if v, err := ParseVersion(version); err == nil {
			return &nodeError{f.Message, &ConflictError{v}}
		}
	}
	err, ok := errorOf[f.Code]
	if !ok {
		err = errors.New(f.Code)
	}
	if f.Detail == settingsDetail {
		err = settingsError{err}
	}
	return &nodeError{f.Message, err}
}

// A settingsError wraps the sentinel of an error that was caused by a keyspace's
// settings, such as its rate limit.
type settingsError struct{ error }

func (e settingsError) Unwrap() error { return e.error }

// BySettings is a marker method: it identifies an error as caused by a keyspace's
// settings. The node's own error type has the same method, so one errors.As check works
// for both embedded and remote callers.
func (settingsError) BySettings() {}

// NoKeyspaceDetail is the error detail that distinguishes ErrNoKeyspace from other
// errors with the code not_found.
const NoKeyspaceDetail = "no_keyspace"

// versionDetail, followed by the key's version, is the error detail of a ConflictError.
const versionDetail = "version:"

// notUpgradedDetail is the error detail of ErrNotUpgraded.
const notUpgradedDetail = "not_upgraded"

// settingsDetail is the error detail of a write that a keyspace's settings rejected.
const settingsDetail = "settings"

// Detail returns the detail string that a node sends along with err's error code, so
// that clients can distinguish errors that share a code. It is empty for most errors.
//
// Low-level API: most applications do not need this.
func Detail(err error) string {
	var c *ConflictError
	switch {
	case errors.Is(err, ErrNoKeyspace), errors.Is(err, op.ErrMayExist):
		return NoKeyspaceDetail
	case errors.Is(err, ErrNotUpgraded):
		return notUpgradedDetail
	case errors.As(err, &c):
		return versionDetail + c.Version.String()
	case errors.As(err, new(interface{ BySettings() })):
		return settingsDetail
	}
	return ""
}

// errorOf maps error codes to sentinels. It is never modified.
var errorOf = map[string]error{
	"not_found":       ErrNotFound,
	"bad_request":     ErrBadRequest,
	"too_large":       ErrTooLarge,
	"conflict":        ErrConflict,
	"rights":          ErrRights,
	"needs_strong":    ErrNeedsStrong,
	"needs_eventual":  ErrNeedsEventual,
	"wrong_type":      ErrWrongType,
	"denied":          ErrDenied,
	"frozen":          ErrFrozen,
	"overloaded":      ErrOverloaded,
	"not_caught_up":   ErrNotCaughtUp,
	"joining":         ErrJoining,
	"draining":        ErrDraining,
	"no_quorum":       ErrNoQuorum,
	"unavailable":     ErrUnavailable,
	"timeout":         ErrTimeout,
	"unknown_outcome": ErrUnknownOutcome,
	"canceled":        context.Canceled,
	"session_lost":    ErrSessionLost,
	"not_held":        ErrNotHeld,
	"compacted":       ErrCompacted,
	"future_revision": ErrFutureRevision,
	"full":            ErrFull,
	"exhausted":       ErrPoolExhausted,
}

// ErrorOf converts the code and message of an HTTP API error response to an error that
// matches the corresponding sentinel of this package.
//
// Low-level API: most applications do not need this.
func ErrorOf(code, message string) error {
	return remoteError(&wire.Failure{Code: code, Message: message})
}
