package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// The RPCs that are addressed to a host (hostGroup) rather than to a replica, each with
// its request → response types. Bodies are JSON. The values are part of the wire
// protocol, so only append to this list.
const (
	callStatement  calls.Kind = iota + 1 // placement.Statement → statementReply
	_                                    // no longer used
	callRegister                         // placement.Server
	callCreate                           // Spec → Entry
	callRemove                           // keyspace name → Entry
	callVoter                            // voterChange → Entry
	callDrain                            // server name
	callObserve                          // group ID → leaderReply[placement.Observation]
	callStep                             // step → leaderReply[bool]
	callRecover                          // recovery → Recovered
	callLearn                            // Entry
	callDescribe                         // group ID → leaderReply[Description]
	callEntries                          // nothing → []Entry
	callRecovered                        // recovery → Entry
	callHeartbeats                       // not JSON: target replica ID, a zero byte, heartbeats → answers
	callDamaged                          // damagedReplica → Entry
	// Servers of version 0.1 reject the following calls with ErrInvalid.
	callCompare     // keyspace name → Comparison
	callAwaitMarker // markerRequest
	callDigest      // markerRequest → ReplicaDigest
	callTakeBack    // server name
	// Servers of version 0.2 also reject the following calls.
	callReport    // nothing → report
	callSetVoters // voterCount → Entry
	// Servers of version 0.5 also reject the following call.
	callRemoveGeneration // generation → Entry
)

// callInventory returns the server's inventory. Servers of version 0.2 and earlier refuse it as invalid.
const callInventory calls.Kind = 40

// hostGroup is the group name of RPCs that are addressed to the host itself. No Raft
// group has this name.
const hostGroup = "_host"

// The calls.Refusal codes that carry this package's errors between servers; hostErrors
// has the mapping. They are part of the wire protocol, so only append to this list.
const (
	refusedRetry uint8 = iota + 64 // ErrNotReady
	refusedConflict
	refusedNotFound
	refusedNoServer
	refusedInvalid
	refusedNoQuorum
	refusedBusy
	refusedFailed
	refusedUnknown
	refusedReplaced // earlier versions treat this code like refusedFailed
)

// Errors returned by operations on the placement table. Match them with errors.Is.
var (
	// ErrNotReady means that the placement table has not been bootstrapped, or that
	// none of its replicas can serve the request.
	ErrNotReady = errors.New("the placement table of strong keyspaces cannot be reached")
	// ErrConflict means that the request conflicts with the current state, such as an
	// existing keyspace with other settings.
	ErrConflict = errors.New("refused")
	// ErrNotFound means that no keyspace or server has the given name.
	ErrNotFound = errors.New("unknown name")
	// ErrNoServer means that no server is eligible to hold a replica.
	ErrNoServer = errors.New("no server can hold a replica")
	// ErrInvalid means that the request is invalid, or that the server does not know
	// the call. The wrapping error has the details.
	ErrInvalid = errors.New("invalid")
	// ErrNoQuorum means that a majority of a group's voters is unavailable.
	ErrNoQuorum = errors.New("no majority")
	// ErrBusy means that another change is in progress.
	ErrBusy = errors.New("another change is in progress")
)

var hostErrors = map[uint8]error{
	refusedRetry: ErrNotReady, refusedConflict: ErrConflict, refusedNotFound: ErrNotFound, refusedNoServer: ErrNoServer,
	refusedInvalid: ErrInvalid, refusedNoQuorum: ErrNoQuorum, refusedBusy: ErrBusy, refusedReplaced: ErrReplaced,
}

// isUnknownOutcome reports whether an operation that failed with err may still have
// taken effect.
func isUnknownOutcome(err error) bool {
	return errors.Is(err, group.ErrUnknownOutcome) || errors.Is(err, calls.ErrLost)
}

// toRefusal encodes err for transmission to another server.
func toRefusal(err error) *calls.Refusal {
	if isUnknownOutcome(err) {
		return &calls.Refusal{Code: refusedUnknown, Detail: err.Error()}
	}
	for code, is := range hostErrors {
		if errors.Is(err, is) {
			return &calls.Refusal{Code: code, Detail: err.Error()}
		}
	}
	return &calls.Refusal{Code: refusedFailed, Detail: err.Error()}
}

// fromRefusal is the inverse of toRefusal.
func fromRefusal(r *calls.Refusal) error {
	wrap := func(is error) error {
		return fmt.Errorf("%w: %s", is, oldmessage.Detail(errors.New(r.Detail), is.Error()))
	}
	if r.Code == refusedUnknown {
		return wrap(group.ErrUnknownOutcome)
	}
	if is, ok := hostErrors[r.Code]; ok {
		return wrap(is)
	}
	return errors.New(r.Detail)
}

// Serve implements calls.Handler.
func (h *Host) Serve(ctx context.Context, name string, kind calls.Kind, body []byte) ([]byte, error) {
	if name == hostGroup {
		answer, err := h.serve(ctx, kind, body)
		if err != nil {
			return nil, toRefusal(err)
		}
		return answer, nil
	}
	r, err := h.replicaOf(name)
	if err != nil {
		return nil, replica.Absent() // the caller then tries another server
	}
	return r.Serve(ctx, kind, body)
}

// Take implements calls.Sequencer. Calls that never block are answered on the
// connection's reader goroutine, because waking another goroutine would take longer
// than answering.
func (h *Host) Take(name string, kind calls.Kind, body []byte, answer func([]byte, error)) bool {
	if name == hostGroup {
		if kind != callHeartbeats {
			return false
		}
		reply, err := h.answerHeartbeats(body)
		if err != nil {
			err = toRefusal(err)
		}
		answer(reply, err)
		return true
	}
	r, err := h.replicaOf(name)
	if err != nil {
		return false
	}
	reply, ok := r.ServeNow(kind, body)
	if ok {
		answer(reply, nil)
	}
	return ok
}

func (h *Host) serve(ctx context.Context, kind calls.Kind, body []byte) ([]byte, error) {
	switch kind {
	case callHeartbeats:
		return h.answerHeartbeats(body)
	case callStatement:
		return handleJSON(body, func(s placement.Statement) (any, error) { return h.serveStatement(s) })
	case callRegister:
		return handleJSON(body, func(s placement.Server) (any, error) { return nil, h.register(ctx, s) })
	case callCreate:
		return handleJSON(body, func(s Spec) (any, error) { return h.createWithEpoch(ctx, s) })
	case callRemove:
		return handleJSON(body, func(name string) (any, error) { return h.removeKeyspace(ctx, name, nil) })
	case callRemoveGeneration:
		return handleJSON(body, func(g generation) (any, error) { return h.removeKeyspace(ctx, g.Keyspace, &g.Number) })
	case callVoter:
		return handleJSON(body, func(c voterChange) (any, error) { return h.changeVoter(ctx, c) })
	case callSetVoters:
		return handleJSON(body, func(c voterCount) (any, error) { return h.setVoters(ctx, c) })
	case callDrain:
		return handleJSON(body, func(name string) (any, error) { return nil, h.setDraining(ctx, name, true) })
	case callObserve:
		return handleJSON(body, func(name string) (any, error) { return h.observe(ctx, name) })
	case callStep:
		return handleJSON(body, func(s step) (any, error) { return h.executeStep(ctx, s) })
	case callRecovered:
		return handleJSON(body, func(r recovery) (any, error) {
			if len(r.Next.Initial) != 1 {
				return nil, fmt.Errorf("%w: bug in the requesting server: malformed recovery request: it must name exactly one surviving replica", ErrInvalid)
			}
			return h.applyRecovery(ctx, r)
		})
	case callDamaged:
		return handleJSON(body, func(d damagedReplica) (any, error) { return h.removeDamaged(ctx, d) })
	case callDescribe:
		return handleJSON(body, func(name string) (any, error) { return h.describe(ctx, name) })
	case callEntries:
		return handleJSON(body, func(any) (any, error) { return h.readEntries(ctx) })
	case callLearn:
		return handleJSON(body, func(e Entry) (any, error) { h.Learn(e); return nil, nil })
	case callCompare:
		return handleJSON(body, func(name string) (any, error) { return h.compare(ctx, name) })
	case callAwaitMarker:
		return handleJSON(body, func(w markerRequest) (any, error) { return nil, h.expectMarker(w) })
	case callDigest:
		return handleJSON(body, func(w markerRequest) (any, error) { return h.digest(ctx, w) })
	case callTakeBack:
		return handleJSON(body, func(name string) (any, error) { return nil, h.setDraining(ctx, name, false) })
	case callReport:
		return handleJSON(body, func(any) (any, error) { return h.report() })
	case callInventory:
		return handleJSON(body, func(any) (any, error) { return h.inventory() })
	case callRecover:
		return handleJSON(body, func(r recovery) (any, error) { return h.recoverLocal(ctx, r) })
	}
	return nil, fmt.Errorf("%w: this server does not support calls of kind %d; the caller may run a newer version of meshkv", ErrInvalid, kind)
}

// handleJSON decodes a JSON request, passes it to do, and encodes the result.
func handleJSON[T any](body []byte, do func(T) (any, error)) ([]byte, error) {
	var t T
	if err := json.Unmarshal(body, &t); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	answer, err := do(t)
	if err != nil || answer == nil {
		return nil, err
	}
	return json.Marshal(answer)
}

// ask sends a JSON RPC to the host on node and decodes the response. If node is this
// server, it calls the handler directly.
func ask[T any](ctx context.Context, h *Host, node string, kind calls.Kind, body any) (answer T, err error) {
	b, err := json.Marshal(body)
	if err != nil {
		return answer, err
	}
	var reply []byte
	if node == h.cfg.Name {
		if reply, err = h.serve(ctx, kind, b); err != nil {
			return answer, err
		}
	} else {
		reply, err = h.client.Call(ctx, node, hostGroup, kind, b)
		if ref, ok := errors.AsType[*calls.Refusal](err); ok {
			return answer, fromRefusal(ref)
		}
		if err != nil {
			return answer, fmt.Errorf("send request to server %s: %w", node, err)
		}
	}
	if len(reply) > 0 {
		if err := json.Unmarshal(reply, &answer); err != nil {
			return answer, fmt.Errorf("decode the response of server %s: %w", node, err)
		}
	}
	return answer, nil
}

// isRetryable reports whether a call to the placement table that failed with err may be
// sent to another server. That includes unknown outcomes, because every such call is
// safe to repeat. An earlier attempt may still arrive after the repetition, though; see RemoveGeneration.
func isRetryable(err error) bool {
	return errors.Is(err, calls.ErrNotSent) || errors.Is(err, ErrNotReady) || errors.Is(err, group.ErrNotApplied) || isUnknownOutcome(err)
}
