// Package cronlock acquires locks for jobs that are started on several hosts at once, as by cron.
// It implements "meshkv lock --try" and "meshkv lock --once-per".
package cronlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/managed"
	"github.com/meshkv/meshkv/internal/model/program"
)

const (
	// Tolerance is how long before its nominal start a period begins, so that a host whose clock
	// is ahead of the leader's still counts toward the right period. Cron fires on whole minutes,
	// so half a minute keeps the boundary as far from every schedule as possible.
	Tolerance = 30 * time.Second
	// KeySuffix follows the name of a lock in the key that records the job's last start.
	KeySuffix = managed.LastStartSuffix
	// recordLayout is the layout of the time in that key. Hosts of all versions must agree on both.
	recordLayout = time.RFC3339Nano
	// pollInterval is how often a host that waits for the lock checks whether the job has started.
	pollInterval = time.Second
)

// ErrAlreadyRun means that the job has already started in this period.
var ErrAlreadyRun = errors.New("the command has already started in this period")

// An EarlierFiringError is an ErrAlreadyRun whose start is too long ago to stem from the same firing of the
// schedule on another host. The caller's firing therefore runs nowhere.
type EarlierFiringError struct {
	Started time.Time
}

func (e *EarlierFiringError) Error() string {
	return fmt.Sprintf("%v, at %s", ErrAlreadyRun, e.Started.Format(time.RFC3339))
}

func (e *EarlierFiringError) Unwrap() error { return ErrAlreadyRun }

var errPeriodEnded = fmt.Errorf("%w: the lock was held until the period ended, so the command did not run", client.ErrConflict)

// A Job may start once in each period. Periods are counted from the Unix epoch, on the clock of
// the keyspace's Raft leader.
type Job struct {
	Keyspace client.Strong // must also implement client.StrongCaller, as the handles of package client do
	Name     string        // of the lock
	Period   time.Duration // at least a second
}

// periodOf returns the number of the period that contains t.
func (j *Job) periodOf(t time.Time) int64 {
	return t.Add(min(Tolerance, j.Period/2)).UnixMilli() / j.Period.Milliseconds()
}

// Claim acquires the job's lock with the function lock, and records a start of the job. If the
// job has started in the current period, or does so while Claim waits for the lock, the error is
// ErrAlreadyRun. If the lock stays held until the period ends, it is client.ErrConflict.
func (j *Job) Claim(ctx context.Context, lock func(context.Context) (client.Held, error)) (client.Held, error) {
	first, err := j.read(ctx)
	if err != nil {
		return nil, err
	}
	period := j.periodOf(first.now)
	if err := j.checkDue(first, period); err != nil {
		return nil, err
	}
	held, err := j.lockWhileDue(ctx, period, lock)
	if err != nil {
		return nil, err
	}
	if err := j.record(ctx, first.now, held.Token()); err != nil {
		_ = held.Unlock(context.WithoutCancel(ctx)) // on failure, the lock expires with its session
		return nil, err
	}
	return held, nil
}

// lockWhileDue waits for the lock, but only while the job has not started in the period.
func (j *Job) lockWhileDue(ctx context.Context, period int64, lock func(context.Context) (client.Held, error)) (client.Held, error) {
	var poller sync.WaitGroup
	defer poller.Wait()
	waiting, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	poller.Go(func() {
		for wait.Sleep(waiting, pollInterval) == nil {
			s, err := j.read(waiting)
			if err == nil {
				err = j.checkDue(s, period)
			}
			if err == nil && j.periodOf(s.now) > period {
				err = errPeriodEnded
			}
			if err != nil {
				stop(err)
			}
		}
	})
	held, err := lock(waiting)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		err = context.Cause(waiting)
	}
	return held, err
}

// record stores the time of a start, provided that the lock is still held under token. The
// claim began at the time fired.
func (j *Job) record(ctx context.Context, fired time.Time, token client.FencingToken) error {
	period := j.periodOf(fired)
	s, err := j.read(ctx)
	if err != nil {
		return err
	}
	if err := j.checkDue(s, period); err != nil {
		return err
	}
	// The lock may have become free between two polls. A start now would suppress the next firing.
	if j.periodOf(s.now) > period && s.now.Sub(fired) > 2*pollInterval {
		return errPeriodEnded
	}
	r, err := j.Keyspace.Txn(ctx, &client.Txn{
		Compares: []client.Compare{client.Guard(j.Name, token)},
		Then:     []client.TxnOp{{Put: &client.TxnPut{Key: j.key(), Value: []byte(s.now.Format(recordLayout))}}},
	})
	if err == nil && !r.Succeeded {
		return client.ErrSessionLost
	}
	return err
}

func (j *Job) key() string { return j.Name + KeySuffix }

// A state is the result of one linearizable read. Both times are from the leader's clock.
type state struct {
	now     time.Time
	started time.Time // zero if the job has never started
}

func (j *Job) read(ctx context.Context) (s state, err error) {
	run := func(steps ...program.Step) (client.StrongReply, error) {
		call := &client.StrongCall{Kind: client.CallProgram, Program: &program.Program{Steps: steps}}
		return j.Keyspace.(client.StrongCaller).StrongCall(ctx, j.Keyspace.Name(), call)
	}
	get := program.Step{Op: program.OpGet, Key: j.key()}
	r, err := run(get)
	if err == nil && len(r.Outcome.Results[0].Entries) == 0 {
		// Before a keyspace's first write, a read reports the clock of the server that answers. A
		// write without effect gets its time from the leader.
		r, err = run(get, program.Step{Op: program.OpDelete, Key: j.key(), If: program.IfAbsent})
	}
	if err != nil {
		return s, err
	}
	s.now = time.UnixMilli(r.Outcome.Now).UTC()
	if found := r.Outcome.Results[0].Entries; len(found) > 0 {
		if s.started, err = time.Parse(recordLayout, string(found[0].Value)); err != nil {
			return s, fmt.Errorf("the key %s is needed for the time of the last start, but has another value; delete it, or rename the lock", display.Printable(j.key()))
		}
	}
	return s, nil
}

// checkDue returns an error unless the job may still start in the period.
func (j *Job) checkDue(s state, period int64) error {
	switch {
	case s.started.IsZero() || j.periodOf(s.started) < period:
		return nil
	case j.periodOf(s.started) > j.periodOf(s.now) && s.started.Sub(s.now) > 2*Tolerance: // or the job would silently stop running
		return fmt.Errorf("the last start (%s) is later than the leader's clock (%s); correct the servers' clocks, and delete the key %s if its time is wrong",
			s.started.Format(time.RFC3339), s.now.Format(time.RFC3339), display.Printable(j.key()))
	case s.now.Sub(s.started) > min(Tolerance, j.Period/2):
		return &EarlierFiringError{Started: s.started}
	}
	return fmt.Errorf("%w, at %s", ErrAlreadyRun, s.started.Format(time.RFC3339))
}
