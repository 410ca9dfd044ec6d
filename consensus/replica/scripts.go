package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// The RPCs that support scripts, with their request → response formats. They use only the
// leader's memory, and require protocol version 4.
const (
	callReserve      calls.Kind = iota + 32 // TTL in milliseconds (u64), encoded command → nothing
	callAddScript                           // source → nothing
	callFindScript                          // digest → the byte 1 and the source, or nothing
	callFlushScripts                        // nothing → nothing
)

// Reserve waits for earlier writes to the keys that body writes. It then makes the leader
// delay later ones until the command with the request ID q has been applied, or for up to
// ttl. A ttl of 0 cancels the reservation. The body is not applied.
func (r *Replica) Reserve(ctx context.Context, body machine.Body, q machine.Request, ttl time.Duration) error {
	request, err := (&machine.Command{Request: q, Body: body}).AppendBinary(binary.LittleEndian.AppendUint64(nil, uint64(ttl.Milliseconds())))
	if err == nil {
		_, err = r.callLeader(ctx, callReserve, request)
	}
	return err
}

// AddScript adds a script to the leader's cache.
func (r *Replica) AddScript(ctx context.Context, source []byte) error {
	_, err := r.callLeader(ctx, callAddScript, source)
	return err
}

// FindScript returns the source of the script with the given digest, if the leader's cache has it.
func (r *Replica) FindScript(ctx context.Context, digest string) (source string, found bool, err error) {
	reply, err := r.callLeader(ctx, callFindScript, []byte(digest))
	if len(reply) == 0 {
		return "", false, err
	}
	return string(reply[1:]), true, err
}

// FlushScripts empties the leader's script cache.
func (r *Replica) FlushScripts(ctx context.Context) error {
	_, err := r.callLeader(ctx, callFlushScripts, nil)
	return err
}

// callLeader sends an idempotent RPC to the leader, and retries until ctx is done.
func (r *Replica) callLeader(ctx context.Context, kind calls.Kind, body []byte) (reply []byte, err error) {
	err = r.atLeader(ctx, func(ctx context.Context, leader string) (err error) {
		if leader == "" {
			reply, err = r.serveScripts(ctx, kind, body)
		} else {
			reply, err = r.call(ctx, leader, kind, body)
		}
		if errors.Is(err, group.ErrOverloaded) {
			return permanentError{err}
		}
		return err
	})
	if errors.Is(err, group.ErrUnknownOutcome) { // the keyspace has not changed, whatever the leader did
		err = fmt.Errorf("%w: %v", ErrNoLeader, err)
	}
	return reply, err
}

func (r *Replica) serveScripts(ctx context.Context, kind calls.Kind, body []byte) ([]byte, error) {
	switch {
	case kind == callReserve && len(body) >= 8:
		ttl := time.Duration(min(binary.LittleEndian.Uint64(body), uint64(maxReservationTTL.Milliseconds()))) * time.Millisecond
		return nil, r.reservations.reserve(ctx, body[8:], ttl)
	case kind == callAddScript && len(body) <= scriptcache.MaxSource:
		source := string(body)
		r.scripts.Add(source, source)
	case kind == callFindScript:
		if source, ok := r.scripts.Get(string(body)); ok {
			return append([]byte{1}, source...), nil
		}
	case kind == callFlushScripts:
		r.scripts.Clear()
	default:
		return nil, fmt.Errorf("%w: the request from another server is malformed: it has an invalid length of %d bytes", ErrUnknownCall, len(body))
	}
	return nil, nil
}
