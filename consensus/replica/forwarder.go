package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// A bundle is a CallPropose with several commands. The request is bundleMarker, followed by
// commands and notes as in a log entry. The response has a status byte and a length-prefixed body
// for each command. The status is bundledApplied, bundledDeferred, or the code of a calls.Refusal.
const (
	// bundleMarker is false in msgpack, where a command is an array. A leader of version 0.4
	// or earlier therefore rejects a bundle as a malformed command.
	bundleMarker = 0xc2

	bundledApplied  = 0    // the body is the response of a CallPropose
	bundledDeferred = 0xff // the command was not proposed, and must be sent on its own
)

const (
	// maxBundledBytes is the size of the largest command in a bundle.
	maxBundledBytes = 4 << 10
	// maxBundleCommands limits the commands in a bundle.
	maxBundleCommands = 128
	// responsiveFor is how long after a response the leader counts as reachable.
	responsiveFor = 250 * time.Millisecond
)

// errDeferred means that a command in a bundle was not proposed, and must be sent on its own.
var errDeferred = errors.New("the command cannot be part of a bundle")

// A forwarder groups the commands that a follower forwards at the same time into bundles. An RPC
// costs a goroutine on the leader and a timer on both sides, which is more than applying a small
// command does. A bundle waits for no timer and for no earlier bundle: it is sent as soon as the
// goroutines that are ready to run have had their turn.
//
// A caller that gives up cannot withdraw its command from a bundle, so the outcome is unknown.
// Commands are therefore bundled only while the leader responds. The zero value is ready to use.
type forwarder struct {
	mu         sync.Mutex // protects the fields below
	open       *bundle    // accepts further commands; may be nil
	inFlight   int        // commands that have no response yet, in bundles or not
	concurrent bool       // the last command to finish was not the only one in flight
	leader     string     // the node that has sent the last response
	responded  time.Time  // when that was; zero if an RPC has failed since
	oldTerm    uint64     // the last term whose leader did not support bundles
}

// A bundle collects commands until it is sent, and then holds the leader's response.
type bundle struct {
	leader   string
	request  []byte
	by       author.Author // of the last command
	commands int

	done    chan struct{} // closed when the fields below are set
	results []bundledResult
	err     error
}

type bundledResult struct {
	status byte
	body   []byte
}

// hasSmallResult reports whether the result of a command contains no stored values. Only then are
// the results of a whole bundle certain to fit in one response.
func hasSmallResult(body machine.Body) bool {
	switch body := body.(type) {
	case *machine.Owned:
		return hasSmallResult(body.Body)
	case *machine.Grant, *machine.Revoke, *machine.Acquire, *machine.Release, *machine.Allocate, *machine.Free:
		return true
	case *machine.Txn:
		return onlyWrites(body.Then) && onlyWrites(body.Else)
	}
	return false
}

// onlyWrites reports whether all ops are puts and deletes that return no previous entries.
func onlyWrites(ops []machine.Op) bool {
	for _, op := range ops {
		put, isPut := op.(*machine.Put)
		del, isDelete := op.(*machine.Delete)
		if writesOnly := isPut && !put.Prev || isDelete && !del.Prev; !writesOnly {
			return false
		}
	}
	return true
}

// forward sends an encoded command and its author to the leader once, and returns the response.
// leaderCtx is as for attemptAt.
func (r *Replica) forward(ctx, leaderCtx context.Context, leader string, body machine.Body, cmd []byte) (reply []byte, err error) {
	mayBundle := len(cmd) <= maxBundledBytes && hasSmallResult(body) && ctx.Err() == nil
	b, i := r.forwarder.start(leader, r.group.Term(), mayBundle, author.Of(ctx), cmd)
	if b != nil {
		if i == 0 {
			go r.sendBundle(leaderCtx, b) // ends within attemptTimeout, like the attempt of a single command
		}
		if reply, err = b.await(ctx, i); err != errDeferred {
			return reply, err
		}
		r.forwarder.start(leader, 0, false, author.Author{}, nil)
	}
	err = r.attemptAt(ctx, leaderCtx, leader, func(ctx context.Context, leader string) (err error) {
		reply, err = r.forwardAlone(ctx, leader, cmd)
		return err
	})
	r.forwarder.finish(leader, 1, err)
	return reply, err
}

// forwardAlone sends a command and its author to the leader in an RPC of their own.
func (r *Replica) forwardAlone(ctx context.Context, leader string, cmd []byte) ([]byte, error) {
	if by := author.Of(ctx); by != (author.Author{}) {
		reply, err := r.call(ctx, leader, CallPropose, append(appendNote(nil, by), cmd...))
		if !fromOlderLeader(err) {
			return reply, err
		}
	}
	return r.call(ctx, leader, CallPropose, cmd)
}

// fromOlderLeader reports whether err is the response of a leader that has mistaken a note or a
// bundle for a malformed command.
func fromOlderLeader(err error) bool {
	return errors.Is(err, group.ErrNotApplied) && oldmessage.MalformedCommand.In(err)
}

// start counts a command as in flight. If bundling is possible and worthwhile, it adds the command
// to a bundle, and returns that bundle and the command's position in it. The caller that gets
// position 0 must send the bundle.
func (f *forwarder) start(leader string, term uint64, mayBundle bool, by author.Author, cmd []byte) (b *bundle, i int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.inFlight++
	if !mayBundle || !f.concurrent || term == f.oldTerm {
		return nil, 0
	}
	if b = f.open; b == nil || b.leader != leader || b.commands == maxBundleCommands {
		if f.leader != leader || time.Since(f.responded) > responsiveFor {
			return nil, 0
		}
		b = &bundle{leader: leader, request: append(make([]byte, 0, maxBundledBytes), bundleMarker), done: make(chan struct{})}
		f.open = b
	}
	if by != b.by {
		b.by, b.request = by, appendCommand(b.request, appendNote(nil, by))
	}
	b.request = appendCommand(b.request, cmd)
	b.commands++
	return b, b.commands - 1
}

// seal stops b from accepting commands.
func (f *forwarder) seal(b *bundle) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open == b {
		f.open = nil
	}
}

// finish records that an RPC with the given number of commands has returned err.
func (f *forwarder) finish(leader string, commands int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.concurrent = f.inFlight > 1
	f.inFlight -= commands
	if f.leader, f.responded = leader, time.Now(); err != nil {
		f.responded = time.Time{}
	}
}

// sendBundle sends b, and wakes the callers that await its results.
func (r *Replica) sendBundle(leaderCtx context.Context, b *bundle) {
	defer close(b.done)
	runtime.Gosched() // let the goroutines that are about to forward a command add it
	f, term := &r.forwarder, r.group.Term()
	f.seal(b)
	b.err = r.attemptAt(context.Background(), leaderCtx, b.leader, func(ctx context.Context, leader string) error {
		reply, err := r.call(ctx, leader, CallPropose, b.request)
		if err == nil {
			b.results, err = splitResults(reply, b.commands)
		}
		return err
	})
	if f.finish(b.leader, b.commands, b.err); fromOlderLeader(b.err) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.oldTerm, b.err = term, errDeferred
	}
}

// splitResults decodes the response to a bundle of n commands.
func splitResults(reply []byte, n int) ([]bundledResult, error) {
	results := make([]bundledResult, 0, n)
	for len(reply) > 0 {
		body, rest, err := cutPrefixed(reply[1:])
		if err != nil {
			break
		}
		results, reply = append(results, bundledResult{reply[0], body}), rest
	}
	if len(reply) > 0 || len(results) != n {
		return nil, fmt.Errorf("%w: the leader sent a malformed response to a bundle of %d commands", group.ErrUnknownOutcome, n)
	}
	return results, nil
}

// await returns the response to the command at position i.
func (b *bundle) await(ctx context.Context, i int) ([]byte, error) {
	select {
	case <-b.done:
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", group.ErrUnknownOutcome, context.Cause(ctx))
	}
	if b.err != nil {
		return nil, b.err
	}
	switch result := b.results[i]; result.status {
	case bundledApplied:
		return result.body, nil
	case bundledDeferred:
		return nil, errDeferred
	default:
		return nil, fromRefusal(&calls.Refusal{Code: result.status, Detail: string(result.body)})
	}
}

// serveBundle proposes the commands of a bundle, without its marker, and returns the response.
func (r *Replica) serveBundle(ctx context.Context, request []byte) ([]byte, error) {
	n := countCommands(request)
	if n > 2*maxBundleCommands { // each command may have a note
		return nil, fmt.Errorf("%w: %w: a bundle has %d commands", group.ErrNotApplied, ErrUnknownCall, n)
	}
	proposals, turns, admitted := make([]proposal, 0, n), make([]*turn, 0, n), make([]*proposal, 0, n)
	// A command that had to wait for a reservation would delay the others' results.
	impatient, cancel := context.WithCancel(ctx)
	cancel()
	var by author.Author
	splitEntry(request, func(cmd []byte) {
		if note, ok := parseNote(cmd); ok {
			by = note
			return
		}
		proposals = append(proposals, proposal{to: r.to, by: by})
		p := &proposals[len(proposals)-1]
		turn, err := r.reservations.admit(impatient, cmd)
		if turns = append(turns, turn); err != nil || len(cmd) > maxBundledBytes {
			p.err = errDeferred
		} else if p.err = checkForwarded(cmd); p.err == nil {
			p.cmd, admitted = r.stamped(cmd), append(admitted, p)
		}
	})
	r.batcher.enqueue(admitted...)
	reply := make([]byte, 0, 48*len(proposals))
	var body []byte
	for i := range proposals {
		p, status := &proposals[i], byte(bundledApplied)
		var o outcome
		var err error
		if p.cmd == nil {
			err = p.err
		} else if o, err = r.batcher.await(ctx, p); err == nil {
			body, err = o.appendResponse(body[:0])
		}
		r.reservations.finish(turns[i])
		if err == errDeferred {
			status, body = bundledDeferred, body[:0]
		} else if err != nil {
			refusal := toRefusal(err)
			status, body = refusal.Code, append(body[:0], refusal.Detail[:min(len(refusal.Detail), calls.MaxDetail)]...)
		}
		reply = appendCommand(append(reply, status), body)
	}
	return reply, nil
}

// checkForwarded keeps commands that this version cannot decode out of the log: every replica of
// this version would halt on them.
func checkForwarded(cmd []byte) error {
	if err := new(machine.Command).UnmarshalBinary(cmd); err != nil {
		return fmt.Errorf("%w: %w", group.ErrNotApplied, err)
	}
	return nil
}

// appendResponse appends the response to a CallPropose.
func (o *outcome) appendResponse(b []byte) ([]byte, error) {
	return o.result.AppendBinary(binary.LittleEndian.AppendUint64(b, o.index))
}
