package script

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/endpoint/redis/lua"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// minHold and maxHold bound the TTL of a reservation, which doubles with each
	// conflict. The TTL only matters if the script is slow or its agent fails. A
	// reservation that includes a range never exceeds minHold.
	minHold, maxHold = 250 * time.Millisecond, 2 * time.Second
	// minBackoff and maxBackoff bound the delay before a retry.
	minBackoff, maxBackoff = 2 * time.Millisecond, 100 * time.Millisecond
)

// A transaction executes a batch of jobs atomically. The jobs have the same keyspace, and
// their clients have the same identity. A job with watched keys is alone in its batch.
type transaction struct {
	runner  *Runner
	jobs    []*job
	limits  lua.Limits
	watched []program.Guard
	touched map[span]bool // the declared keys, and whatever earlier attempts used
	// hold is the TTL of the next attempt's reservation, or 0 if it makes none.
	hold time.Duration
	// slow means that an attempt has reserved a range for half of minHold or longer, and
	// still conflicted. Later attempts reserve only single keys, so that a slow script cannot
	// stall the keyspace.
	slow    bool
	hasSlot bool // the transaction holds one of runner.slots
}

// acquireSlot waits until a script with quickLimits may use the CPU. The wait is short,
// because no script holds a slot while it waits for the leader.
func (t *transaction) acquireSlot() {
	if t.hasSlot = t.limits == quickLimits; t.hasSlot {
		t.runner.slots <- struct{}{}
	}
}

func (t *transaction) releaseSlot() {
	if t.hasSlot {
		<-t.runner.slots
		t.hasSlot = false
	}
}

// transact executes jobs and sets their results. If contended is true, it reserves the keys
// even for its first attempt. It reports whether the last attempt had a reservation.
func (r *Runner) transact(ctx context.Context, jobs []*job, limits lua.Limits, contended bool) bool {
	t := transaction{runner: r, jobs: jobs, limits: limits, watched: jobs[0].Watched, touched: make(map[span]bool)}
	for _, j := range jobs {
		for _, key := range j.declared {
			t.touched[key] = true
		}
	}
	if contended {
		t.hold = minHold
	}
	err := t.run(ctx)
	for i, j := range jobs {
		switch {
		case len(jobs) > 1 && errors.Is(err, client.ErrTooLarge) && !errors.Is(err, client.ErrUnknownOutcome): // each job may fit by itself
			r.transact(ctx, jobs[i:i+1], limits, false)
		case err != nil:
			j.err = err
		}
	}
	return t.hold > 0
}

// run repeats the transaction until it does not conflict, or ctx is done.
func (t *transaction) run(ctx context.Context) error {
	for delay := time.Duration(0); ; delay = backoff.Next(delay, minBackoff, maxBackoff) {
		if err := t.attempt(ctx); !errors.Is(err, errConflict) {
			return err
		}
		t.runner.conflicts.Add(1)
		t.hold = backoff.Next(t.hold, minHold, maxHold)
		if wait.Sleep(ctx, delay) != nil {
			return fmt.Errorf("%w: the script has changed nothing, because %w", client.ErrOverloaded, errConflict)
		}
	}
}

// attempt reads, runs the jobs and commits once. An error that concerns only one job is
// stored in that job.
func (t *transaction) attempt(ctx context.Context) error {
	sequence := t.runner.sequences.get()
	defer t.runner.sequences.put(sequence)
	id := sequence.next()
	spans := slices.Collect(maps.Keys(t.touched))
	cancelReservation, hasRange := t.reserve(ctx, id, spans)
	if reserved := time.Now(); hasRange {
		defer func() { t.slow = time.Since(reserved) >= minHold/2 }()
	}

	s := t.newSnapshot(ctx)
	s.load(spans...)
	buffer := program.NewWriteBuffer(s)
	for _, j := range t.jobs {
		if s.err == nil {
			t.acquireSlot()
			j.err = execution{j, s, buffer}.atomically(func(e execution) error { return e.run(ctx, t.limits) })
			t.releaseSlot()
		}
	}
	effects := buffer.Effects()
	if s.err != nil || !effects.Writes() { // a read-only transaction took effect at the snapshot's revision
		cancelReservation()
		return s.err
	}
	effects.Guards = append(effects.Guards, t.watched...)
	reply, err := t.execute(ctx, effects, id)
	switch {
	case err != nil:
		cancelReservation()
	case reply.Outcome.Conflict, reply.Outcome.Aborted: // Aborted: a key's lease session has ended
		return errConflict
	}
	return err
}

// reserve reserves the spans that the client may write, for the commit with the given
// request ID. It returns a function that cancels the reservation, and reports whether the
// reservation includes a range.
//
// Errors are ignored, because the guards of the commit detect any conflict that a
// reservation would have prevented, and because a reservation expires by itself.
func (t *transaction) reserve(ctx context.Context, id string, spans []span) (cancel func(), hasRange bool) {
	if t.hold == 0 {
		return func() {}, false
	}
	j, p := t.jobs[0], &program.Program{}
	for _, sp := range spans {
		step := program.Step{Op: program.OpDelete, Key: sp.key, End: sp.end}
		if (sp.end == "" || !t.slow) && j.Client.Allows(ctx, j.callOf(&program.Program{Steps: []program.Step{step}})) {
			p.Steps, hasRange = append(p.Steps, step), hasRange || sp.end != ""
		}
	}
	send := func(ttl time.Duration) {
		if len(p.Steps) > 0 {
			j.Client.StrongCall(ctx, j.Keyspace, &client.StrongCall{Kind: client.CallReserve, Request: id, Program: p, TTL: ttl.Milliseconds()})
		}
	}
	if hasRange {
		t.hold = minHold
	}
	send(t.hold)
	return func() { send(0) }, hasRange
}

// execute sends a program on behalf of all jobs. The request ID is empty for a read.
func (t *transaction) execute(ctx context.Context, p *program.Program, id string) (client.StrongReply, error) {
	j := t.jobs[0]
	return call(ctx, j.Client, j.Keyspace, &client.StrongCall{Kind: client.CallProgram, Request: id, Program: p})
}

// call executes a call that is idempotent or has a request ID. It retries transient errors
// until ctx is done. Once an attempt has had an unknown outcome, so has any error.
func call(ctx context.Context, caller client.StrongCaller, keyspace string, c *client.StrongCall) (client.StrongReply, error) {
	var unknown error
	for delay := minBackoff; ; delay = backoff.Next(delay, minBackoff, maxBackoff) {
		reply, err := caller.StrongCall(ctx, keyspace, c)
		switch {
		case err == nil:
			return reply, nil
		case errors.Is(err, client.ErrUnknownOutcome):
			unknown = err
		}
		if isTransient(err) && wait.Sleep(ctx, delay) == nil {
			continue
		}
		if unknown != nil {
			return reply, unknown
		}
		return reply, err
	}
}

func isTransient(err error) bool {
	return errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrUnavailable) ||
		errors.Is(err, client.ErrNoQuorum) || errors.Is(err, client.ErrOverloaded)
}
