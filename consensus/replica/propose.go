package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// RPC kinds between replicas, each with its request → response format. The values are
// part of the wire protocol: only append to this list.
const (
	// CallPropose forwards a command to the leader. The request is the encoded command,
	// optionally after a note of its author (see appendNote), or a bundle of commands
	// (see bundleMarker).
	// The response is the command index (u64, little-endian), followed by the encoded
	// result.
	CallPropose calls.Kind = iota + 1
	// CallReadIndex asks the leader for a read index. The request is the caller's term
	// (u64, little-endian), followed by its server ID. The term must be sampled after
	// the caller's reads started. The response is a command index (u64). If the keyspace
	// has a clock, the clock and offset of the read's machine.Time follow (u64 each).
	CallReadIndex
	// CallKeepAlive renews a lease: lease ID (u64) → TTL in milliseconds (u64).
	CallKeepAlive
	// CallLeft asks for a lease's remaining time: lease ID (u64) → milliseconds
	// (u64). Nodes with protocol version 0 do not support it.
	CallLeft
	// CallSetLabel describes a lease's holder to the leader: lease ID (u64), label →
	// nothing. Older nodes reject it.
	CallSetLabel
	// CallLabels asks the leader for labels: lease IDs (u64 each) → for each, the
	// label's length (u8) and the label. Older nodes reject it.
	CallLabels
)

const (
	// attemptTimeout limits one RPC to the leader, because a paused process never
	// responds.
	attemptTimeout = 3 * time.Second
	// typicalCommand is the initial size of a command's buffer, which fits a small put.
	typicalCommand = 256
	// minBackoff and maxBackoff bound the delay between attempts to reach a leader.
	minBackoff, maxBackoff = 5 * time.Millisecond, 80 * time.Millisecond
)

// Done is the result of an applied command.
type Done struct {
	machine.Result
	// Index is the command's index. ViewAt(Index) includes the command's effects.
	Index uint64
}

// Do applies a command exactly once, forwarding it to the leader if necessary. If q is
// zero, Do assigns a request ID so that it can retry safely. If the command was
// applied, the error is nil, even if Result.Err is not.
//
// The error matches group.ErrUnknownOutcome if the command may have taken effect, and
// group.ErrNotApplied if it did not and never will. Causes of the latter include
// ErrNoLeader, group.ErrOverloaded, group.ErrClosed, storage.ErrFull and
// machine.ErrLevel, which means that a machine.Raise must be applied first.
func (r *Replica) Do(ctx context.Context, body machine.Body, q machine.Request) (Done, error) {
	if err := r.reachFloor(ctx); err != nil {
		return Done{}, fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	ctx = r.attributed(ctx, body)
	d, err := r.do(ctx, body, q)
	if !errors.Is(err, machine.ErrLevel) {
		return d, err
	}
	// The local state may be behind, for example because the replica has just started.
	if _, err := r.Read(ctx); err != nil {
		return Done{}, fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	return r.do(ctx, body, q)
}

func (r *Replica) do(ctx context.Context, body machine.Body, q machine.Request) (Done, error) {
	cmd := machine.Command{Wall: r.cfg.now().UnixMilli(), Body: body, Request: q}
	if q != (machine.Request{}) {
		d, _, err := r.doWithRetries(ctx, &cmd)
		return d, err
	}
	for {
		own := r.requests.get(r.state.index())
		cmd.Request = *own
		d, maybeApplied, err := r.doWithRetries(ctx, &cmd)
		if err != nil || !errors.Is(d.Err, machine.ErrRequestForgotten) {
			r.requests.put(own)
			return d, err
		}
		// The state machine has evicted this client from its deduplication table, so
		// retry as a different client. That is only safe if no earlier attempt can have
		// been applied.
		if maybeApplied {
			return d, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, d.Err)
		}
		// Before creating a new client ID, wait until this replica has caught up. The
		// ID carries this replica's applied index. If that index were old, the state
		// machine would mistake the new client for one that it has already evicted.
		if _, err := r.ViewAt(ctx, d.Index); err != nil {
			return d, fmt.Errorf("%w: %w", group.ErrNotApplied, err)
		}
	}
}

// doWithRetries sends cmd to the leader until the outcome is known or ctx is done.
// maybeApplied reports whether any attempt had an unknown outcome.
func (r *Replica) doWithRetries(ctx context.Context, cmd *machine.Command) (d Done, maybeApplied bool, err error) {
	encoded, err := cmd.AppendBinary(make([]byte, 0, typicalCommand))
	if err != nil {
		return Done{}, false, fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	if cmd.Level > 0 && cmd.Level > r.Status().Level {
		return Done{}, false, fmt.Errorf("%w: %w", group.ErrNotApplied, &machine.LevelError{Level: cmd.Level})
	}
	idempotent := cmd.Request != machine.Request{}
	err = r.retryAtLeader(ctx, func(leaderCtx context.Context, leader string) error {
		var aerr error
		d, aerr = r.attempt(ctx, leaderCtx, leader, cmd.Body, encoded)
		if aerr == nil && errors.Is(d.Err, machine.ErrClock) {
			return fmt.Errorf("%w: %w: %w", group.ErrNotApplied, group.ErrOverloaded, d.Err)
		}
		if errors.Is(aerr, group.ErrUnknownOutcome) {
			maybeApplied = true
			if !idempotent {
				return permanentError{aerr}
			}
		}
		return aerr
	})
	if err != nil && maybeApplied {
		return Done{}, true, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, err)
	}
	if err != nil && !errors.Is(err, group.ErrNotApplied) {
		err = fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	return d, maybeApplied, err
}

// attemptAt calls op once. If the leader is another node, the attempt times out after
// attemptTimeout, or is canceled as soon as a different leader is known. leaderCtx must
// be canceled at the next leader change. A local attempt needs no timeout, because Raft
// fails it when leadership is lost.
func (r *Replica) attemptAt(ctx, leaderCtx context.Context, leader string, op func(ctx context.Context, leader string) error) error {
	if leader == "" {
		return op(ctx, leader)
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	defer context.AfterFunc(leaderCtx, func() {
		defer cancel()
		for ctx.Err() == nil { // keep waiting if the same leader was elected again
			leaderCtx := r.group.LeaderContext()
			if next, _ := r.leader(""); next != leader {
				return
			}
			select {
			case <-leaderCtx.Done():
			case <-ctx.Done():
			}
		}
	})()
	return op(ctx, leader)
}

// A permanentError makes atLeader stop retrying.
type permanentError struct{ error }

func (f permanentError) Unwrap() error { return f.error }

// atLeader calls op with the leader's node name, or "" if this node is the leader. It
// retries with backoff, following leader hints, until op succeeds, op fails
// permanently, or ctx is done.
func (r *Replica) atLeader(ctx context.Context, op func(ctx context.Context, leader string) error) error {
	return r.retryAtLeader(ctx, func(leaderCtx context.Context, leader string) error { return r.attemptAt(ctx, leaderCtx, leader, op) })
}

// retryAtLeader is like atLeader, for an op that limits its own duration. It passes op the
// argument leaderCtx of attemptAt.
func (r *Replica) retryAtLeader(ctx context.Context, op func(leaderCtx context.Context, leader string) error) error {
	hint := "" // the leader named by the last rejection
	delay := minBackoff
	var last error = ErrNoLeader
	for {
		// Get the context before looking up the leader, so that no leader change is
		// missed.
		leaderCtx := r.group.LeaderContext()
		leader, known := r.leader(hint)
		hint = ""
		if known {
			err := op(leaderCtx, leader)
			if err == nil {
				return nil
			}
			var nl *group.NotLeaderError
			switch {
			case errors.As(err, new(permanentError)), errors.Is(err, group.ErrClosed) && leader == "", errors.Is(err, storage.ErrFull):
				return err
			case errors.As(err, &nl) && nl.Leader.Addr != "" && nodeOf(nl.Leader.Addr) != leader:
				hint = nodeOf(nl.Leader.Addr)
				last = fmt.Errorf("%w: %w", ErrNoLeader, err)
			case errors.Is(err, group.ErrOverloaded):
				last = err
			default:
				last = fmt.Errorf("%w: %w", ErrNoLeader, err)
			}
		}
		if wait.Sleep(ctx, delay) != nil {
			return fmt.Errorf("%w: %w", last, context.Cause(ctx))
		}
		if r.ctx.Err() != nil {
			return fmt.Errorf("%w: %w", group.ErrNotApplied, group.ErrClosed)
		}
		delay = backoff.Next(delay, minBackoff, maxBackoff)
	}
}

// leader returns the leader's node name, or "" if this node is the leader. A nonempty
// hint overrides this replica's own view.
func (r *Replica) leader(hint string) (node string, known bool) {
	if hint == "" {
		hint = nodeOf(r.group.Leader().Addr)
	}
	if hint == r.cfg.Node {
		return "", true
	}
	return hint, hint != ""
}

// nodeOf returns the node name in a replica's address, which is the part before the
// last slash.
func nodeOf(addr string) string {
	node, _, _ := strings.CutLast(addr, "/")
	return node
}

// attempt submits an encoded command to the leader once. body is its decoded body, or nil.
func (r *Replica) attempt(ctx, leaderCtx context.Context, leader string, body machine.Body, cmd []byte) (Done, error) {
	if leader == "" {
		o, err := r.propose(ctx, cmd)
		return Done{o.result, o.index}, err
	}
	reply, err := r.forward(ctx, leaderCtx, leader, body, cmd)
	if err != nil {
		return Done{}, err
	}
	var d Done
	if len(reply) < 8 {
		return Done{}, fmt.Errorf("%w: the leader sent a malformed response of %d bytes", group.ErrUnknownOutcome, len(reply))
	}
	d.Index = binary.LittleEndian.Uint64(reply)
	if err := d.UnmarshalBinary(reply[8:]); err != nil {
		return Done{}, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, err)
	}
	return d, nil
}

// call sends an RPC to another node. The error indicates whether the RPC may have taken
// effect.
func (r *Replica) call(ctx context.Context, node string, kind calls.Kind, body []byte) ([]byte, error) {
	reply, err := r.cfg.Calls.Call(ctx, node, r.cfg.Name, kind, body)
	var ref *calls.Refusal
	switch {
	case err == nil:
		return reply, nil
	case errors.As(err, &ref):
		return nil, fromRefusal(ref)
	case errors.Is(err, calls.ErrNotSent), errors.Is(err, calls.ErrOverloaded):
		return nil, fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	return nil, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, err)
}

// ErrUnknownCall means that an RPC or its response is malformed, or has a kind from a
// newer version.
var ErrUnknownCall = errors.New("unknown call")

// Serve handles an RPC from another replica. Any error is a *calls.Refusal.
func (r *Replica) Serve(ctx context.Context, kind calls.Kind, body []byte) ([]byte, error) {
	reply, err := r.serve(ctx, kind, body)
	if err != nil {
		return nil, toRefusal(err)
	}
	return reply, nil
}

// ServeNow is the nonblocking fast path of Serve. If ok is false, the RPC was not
// handled and the caller must use Serve.
func (r *Replica) ServeNow(kind calls.Kind, body []byte) (reply []byte, ok bool) {
	if kind != CallReadIndex || len(body) < 8 {
		return nil, false
	}
	voter := string(body[8:])
	entry, ok := r.group.ReadIndexNow(voter, binary.LittleEndian.Uint64(body))
	if !ok {
		return nil, false
	}
	now, due, err := r.readTime()
	if due || err != nil {
		return nil, false
	}
	index, err := r.indexFor(voter, entry)
	return readPoint{index, now}.encode(), err == nil
}

func (r *Replica) serve(ctx context.Context, kind calls.Kind, body []byte) ([]byte, error) {
	switch kind {
	case CallPropose:
		if len(body) > 0 && body[0] == bundleMarker {
			return r.serveBundle(ctx, body[1:])
		}
		ctx, body := cutNote(ctx, body)
		if err := checkForwarded(body); err != nil {
			return nil, err
		}
		o, err := r.propose(ctx, body)
		if err != nil {
			return nil, err
		}
		return o.appendResponse(make([]byte, 0, 64))
	case CallReadIndex:
		if len(body) < 8 {
			return nil, fmt.Errorf("%w: the request from another server is malformed: it has an invalid length of %d bytes", ErrUnknownCall, len(body))
		}
		point, err := r.readIndex(ctx, string(body[8:]), binary.LittleEndian.Uint64(body))
		if err != nil {
			return nil, err
		}
		return point.encode(), nil
	case callReserve, callAddScript, callFindScript, callFlushScripts:
		return r.serveScripts(ctx, kind, body)
	case CallSetLabel:
		return nil, r.state.serveSetLabel(body)
	case CallLabels:
		return r.state.serveLabels(body)
	case CallKeepAlive, CallLeft:
		if len(body) != 8 {
			return nil, fmt.Errorf("%w: the request from another server is malformed: it has an invalid length of %d bytes", ErrUnknownCall, len(body))
		}
		query := r.tasks.keepAlive
		if kind == CallLeft {
			query = r.tasks.remaining
		}
		ttl, err := query(ctx, machine.LeaseID(binary.LittleEndian.Uint64(body)))
		if err != nil {
			return nil, err
		}
		return binary.LittleEndian.AppendUint64(nil, uint64(ttl.Milliseconds())), nil
	}
	return nil, fmt.Errorf("%w: this server does not support RPC kind %d", ErrUnknownCall, kind)
}
