package client

import (
	"errors"
	"fmt"
	"strconv"
)

// An AckPolicy is a write concern: how many replicas of an eventual keyspace must have
// a write before the call returns. It is a positive number or one of the constants
// below. The serving node counts as one replica. The zero value is AcksLocal.
//
// With the Durable option, a replica counts once it has the write on disk, so
// memory-only nodes never count. Without it, memory is enough.
//
// Asking for more replicas than exist returns ErrBadRequest and writes nothing. If the
// acknowledgments do not arrive in time, the call returns a [WriteConcernError]; the
// write is not rolled back and continues to replicate.
type AckPolicy int

// The symbolic policies. "Members" are all nodes that are registered as replicas of the
// keyspace. A failed node still counts until it leaves or is removed from the cluster.
const (
	AcksLocal  AckPolicy = 0  // only the serving node; the same as 1
	AcksQuorum AckPolicy = -1 // more than half of the members
	AcksAll    AckPolicy = -2 // every member
)

// MaxAcks is the largest number of members that an AckPolicy can ask for.
const MaxAcks = 4096

// ErrWriteConcern is matched by WriteConcernError.
var ErrWriteConcern = errors.New("write concern not met")

// A WriteConcernError means that the serving node applied a write, but too few replicas
// acknowledged it before the deadline. The write has not failed, and continues to
// replicate. The error matches ErrWriteConcern.
type WriteConcernError struct {
	Acked int // replicas that acknowledged, including the serving node
	Want  int // replicas required; 0 if the serving node did not know the replica set yet
}

func (e *WriteConcernError) Error() string {
	if e.Want == 0 {
		return fmt.Sprintf("%v: the node does not know yet which members replicate the keyspace; %d replicas acknowledged. The write was applied and continues to replicate: raise the timeout, or check meshkv members",
			ErrWriteConcern, e.Acked)
	}
	return fmt.Sprintf("%v: %d of %d members acknowledged in time; the write was applied and continues to replicate: raise the timeout, or check meshkv members. "+
		"The serving node may be the one that is cut off, so check from the other side before you remove dead nodes with meshkv force-leave",
		ErrWriteConcern, e.Acked, e.Want)
}

// Unwrap returns ErrWriteConcern.
func (e *WriteConcernError) Unwrap() error { return ErrWriteConcern }

// Waits reports whether the policy needs acknowledgments from replicas other than the
// serving node.
func (p AckPolicy) Waits() bool { return p != AcksLocal && p != 1 }

// Need returns how many acknowledgments the policy requires in a keyspace with the
// given number of members.
func (p AckPolicy) Need(members int) int {
	switch {
	case p == AcksQuorum:
		return members/2 + 1
	case p == AcksAll:
		return members
	}
	return max(1, int(p))
}

// Check returns an error that matches ErrBadRequest if p is not a valid policy.
func (p AckPolicy) Check() error {
	if p < AcksAll || p > MaxAcks {
		return fmt.Errorf("%w: acks must be local, quorum, all or a number from 1 to %d, got %d", ErrBadRequest, MaxAcks, int(p))
	}
	return nil
}

// LocalOnly returns an error that matches ErrNeedsEventual unless p is AcksLocal.
// Strong keyspaces accept no other policy, because they always commit a write to the
// disks of a majority of voters.
func (p AckPolicy) LocalOnly() error {
	if p != AcksLocal {
		return errAcks
	}
	return nil
}

// String returns p in the form that the CLI and the HTTP API use.
func (p AckPolicy) String() string {
	switch p {
	case AcksLocal:
		return "local"
	case AcksQuorum:
		return "quorum"
	case AcksAll:
		return "all"
	}
	return strconv.Itoa(int(p))
}

// ParseAcks is the inverse of [AckPolicy.String]. The empty string means AcksLocal. The
// error matches ErrBadRequest.
func ParseAcks(s string) (AckPolicy, error) {
	switch s {
	case "", "local":
		return AcksLocal, nil
	case "quorum":
		return AcksQuorum, nil
	case "all":
		return AcksAll, nil
	}
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || n == 0 || n > MaxAcks {
		return 0, fmt.Errorf("%w: acks must be local, quorum, all or a number from 1 to %d, got %s", ErrBadRequest, MaxAcks, strconv.Quote(s))
	}
	return AckPolicy(n), nil
}

// acksNumber returns the wire encoding of p: 0 for local, 1 for quorum, 2 for all, and
// n+2 for n replicas.
func acksNumber(p AckPolicy) uint64 {
	if p > 0 {
		return uint64(p) + 2
	}
	return uint64(-p)
}

// AcksOf decodes a policy from its wire encoding. An out-of-range value yields a policy
// that Check rejects.
//
// Low-level API: most applications do not need this.
func AcksOf(u uint64) AckPolicy {
	switch {
	case u <= 2:
		return -AckPolicy(u)
	case u > MaxAcks+2:
		return MaxAcks + 1
	}
	return AckPolicy(u - 2)
}
