// Package trigger runs an action when the keys under a prefix change. It implements
// "meshkv watch PREFIX -- CMD".
package trigger

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// Quiet is how long no key must change before the action runs.
	Quiet = 200 * time.Millisecond
	// MaxDelay limits the wait for Quiet while keys keep changing.
	MaxDelay = 2 * time.Second
	// retryInterval is the pause after the node was unavailable.
	retryInterval = time.Second
)

// A Trigger connects a watch to an action.
type Trigger struct {
	// Open connects to the node, and opens a watch that starts with a snapshot. With the
	// snapshot, the watch can compute exactly what it has missed during an outage.
	Open func(context.Context) (io.Closer, client.Watch, error)
	// Action is never called concurrently. All changes during one call cause one further call.
	Action func(context.Context)
	// UpdatesOnly omits the call of Action after the snapshot.
	UpdatesOnly bool
	// Unavailable is called once for each outage of the node that Open or the watch reports.
	Unavailable func(error)
}

// Run calls Action until ctx is done or the node rejects the watch. It waits for an unavailable
// node indefinitely.
func (t *Trigger) Run(ctx context.Context) error {
	var follower sync.WaitGroup
	defer follower.Wait()
	following, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	changed := make(chan struct{}, 1)
	follower.Go(func() { stop(t.follow(following, changed)) })
	for awaitBurst(following, changed) {
		t.Action(ctx) // a failure of the watch does not interrupt the action
	}
	return context.Cause(following)
}

// awaitBurst waits for a change, and then for the end of its burst. It reports false if ctx is done.
func awaitBurst(ctx context.Context, changed <-chan struct{}) bool {
	var quiet, overdue <-chan time.Time
	for {
		select {
		case <-changed:
			if quiet = time.After(Quiet); overdue == nil {
				overdue = time.After(MaxDelay)
			}
			continue
		case <-quiet:
		case <-overdue:
		case <-ctx.Done():
		}
		return ctx.Err() == nil
	}
}

// follow notifies changed of each change, and returns why it cannot continue.
func (t *Trigger) follow(ctx context.Context, changed chan<- struct{}) error {
	reported := false
	retry := func(err error) bool {
		if ctx.Err() != nil || !isOutage(err) {
			return false
		}
		if !reported {
			reported = true
			t.Unavailable(err)
		}
		return wait.Sleep(ctx, retryInterval) == nil
	}
	node, w, err := t.Open(ctx)
	for ; err != nil; node, w, err = t.Open(ctx) {
		if !retry(err) {
			return err
		}
	}
	defer node.Close()
	defer w.Close()
	for synced := false; ; {
		ev, err := w.Next(ctx)
		if err != nil {
			if !retry(err) {
				return err
			}
			continue // the watch reconnects by itself
		}
		reported = false
		switch {
		case synced:
			wait.Notify(changed)
		case ev.Type == client.EventSynced:
			if synced = true; !t.UpdatesOnly {
				wait.Notify(changed)
			}
		}
	}
}

// outages are the errors that end without any action by the user of the watch.
var outages = []error{
	client.ErrUnavailable, client.ErrTimeout, context.DeadlineExceeded, client.ErrNoQuorum, client.ErrJoining, client.ErrDraining, client.ErrOverloaded,
	client.ErrNotCaughtUp,
}

func isOutage(err error) bool {
	return slices.ContainsFunc(outages, func(target error) bool { return errors.Is(err, target) })
}
