package replica

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
)

const (
	// maxReservations limits the reservations that are granted or waiting.
	maxReservations = 1024
	// maxReservationTTL limits how long one reservation can delay other writes.
	maxReservationTTL = 2 * time.Second
)

// reservations lets an optimistic transaction make progress on keys that others write
// constantly. The leader delays conflicting proposals from before the transaction's read
// until its commit has been applied. Proposals and reservations of the same keys proceed in
// the order in which they arrived, so neither can starve the other.
//
// Reservations are not replicated, and safety never depends on them: the guards of the
// commit detect any write that got through. The zero value is ready to use.
type reservations struct {
	mu        sync.Mutex                // protects the fields below
	proposals []*turn                   // in no particular order
	reserved  map[machine.Request]*turn // by the request ID of the commit
}

// A turn is a proposal or a reservation that has not finished.
type turn struct {
	// These fields are protected by reservations.mu.
	ended bool
	done  chan struct{} // closed when the turn ends; nil until another turn waits for that
	at    int           // a proposal's position in reservations.proposals

	// A proposal is decoded only if there is a reservation to compare it with.
	decode  sync.Once
	cmd     []byte
	request machine.Request
	spans   []machine.Span // sorted by key
}

// end wakes the turns that wait for t. The caller must hold reservations.mu.
func (t *turn) end() {
	if t.ended = true; t.done != nil {
		close(t.done)
	}
}

// decoded returns t after filling in request and spans.
func (t *turn) decoded() *turn {
	t.decode.Do(func() {
		var c machine.Command
		if c.UnmarshalBinary(t.cmd) == nil {
			t.request, t.spans = machine.Request{Client: c.Request.Client, Number: c.Request.Number}, machine.Written(c.Body)
			slices.SortFunc(t.spans, func(a, b machine.Span) int { return strings.Compare(a.Key, b.Key) })
		}
	})
	return t
}

// endsBefore reports whether all keys of s are less than key.
func endsBefore(s machine.Span, key string) bool {
	if s.End == "" {
		return s.Key < key
	}
	return s.End != "\x00" && s.End <= key
}

// overlap reports whether two lists of spans, each sorted by key, have a key in common.
func overlap(a, b []machine.Span) bool {
	for len(a) > 0 && len(b) > 0 {
		switch {
		case endsBefore(a[0], b[0].Key):
			a = a[1:]
		case endsBefore(b[0], a[0].Key):
			b = b[1:]
		default:
			return true
		}
	}
	return false
}

// await waits until the earlier turns that overlap t have ended.
func (r *reservations) await(ctx context.Context, t *turn, earlier []*turn) error {
	for _, other := range earlier {
		if !overlap(t.decoded().spans, other.decoded().spans) {
			continue
		}
		done := r.doneOf(other)
		if done == nil {
			continue
		}
		select {
		case <-done:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w: a script has reserved the keys: %w", group.ErrNotApplied, group.ErrOverloaded, context.Cause(ctx))
		}
	}
	return nil
}

// doneOf returns a channel that is closed when t ends, or nil if t has ended.
func (r *reservations) doneOf(t *turn) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t.ended {
		return nil
	}
	if t.done == nil {
		t.done = make(chan struct{})
	}
	return t.done
}

// admit waits until the encoded command may be proposed. Even if it fails, the caller must
// pass the turn to finish, once the proposal has an outcome.
func (r *reservations) admit(ctx context.Context, cmd []byte) (*turn, error) {
	t := &turn{cmd: cmd}
	r.mu.Lock()
	t.at, r.proposals = len(r.proposals), append(r.proposals, t)
	var earlier []*turn
	if len(r.reserved) > 0 {
		earlier = slices.Collect(maps.Values(r.reserved))
	}
	r.mu.Unlock()

	// The commit of a reservation does not wait, because its turn has already come.
	for _, reservation := range earlier {
		if reservation.decoded().request == t.decoded().request {
			return t, nil
		}
	}
	return t, r.await(ctx, t, earlier)
}

// finish ends the turn of a proposal, and the reservation that was made for it.
func (r *reservations) finish(t *turn) {
	r.mu.Lock()
	last := len(r.proposals) - 1
	r.proposals[t.at], r.proposals[last].at = r.proposals[last], t.at
	r.proposals = slices.Delete(r.proposals, last, last+1)
	t.end()
	mayBeCommit := len(r.reserved) > 0
	r.mu.Unlock()
	if mayBeCommit {
		r.release(t.decoded().request, nil)
	}
}

// reserve waits for the turn of a reservation, and holds it for up to ttl. The encoded
// command has the request ID of the commit, and writes the keys to reserve. The reservation
// replaces any earlier one with that ID. If ttl is 0, reserve only cancels that one.
func (r *reservations) reserve(ctx context.Context, cmd []byte, ttl time.Duration) error {
	t := (&turn{cmd: cmd}).decoded()
	if t.request.Client == "" {
		return fmt.Errorf("%w: %w: a reservation needs a request ID", group.ErrNotApplied, ErrUnknownCall)
	}
	if r.release(t.request, nil); ttl <= 0 {
		return nil
	}
	r.mu.Lock()
	if len(r.reserved) >= maxReservations || r.reserved[t.request] != nil {
		r.mu.Unlock()
		return fmt.Errorf("%w: %w: too many reservations", group.ErrNotApplied, group.ErrOverloaded)
	}
	if r.reserved == nil {
		r.reserved = make(map[machine.Request]*turn)
	}
	earlier := append(slices.Collect(maps.Values(r.reserved)), r.proposals...)
	r.reserved[t.request] = t
	r.mu.Unlock()

	if err := r.await(ctx, t, earlier); err != nil {
		r.release(t.request, t)
		return err
	}
	time.AfterFunc(min(ttl, maxReservationTTL), func() { r.release(t.request, t) })
	return nil
}

// release ends the reservation for a request ID. If only is not nil, it must be that reservation.
func (r *reservations) release(request machine.Request, only *turn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if t := r.reserved[request]; t != nil && (only == nil || t == only) {
		delete(r.reserved, request)
		t.end()
	}
}
