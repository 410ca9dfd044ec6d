package transfer

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// maxChunksInFlight is how many chunks a restore writes concurrently. Concurrency
	// helps because a busy node can process further chunks (two per member) before it
	// acknowledges the first.
	maxChunksInFlight = 8
	// overloadRetryDelay is the pause before retrying a write that an overloaded node
	// rejected.
	overloadRetryDelay = 20 * time.Millisecond
	// replicationTimeout is how long a restore waits for all members to acknowledge a
	// chunk. The wait provides backpressure. Without it, one node would accept writes
	// faster than it can replicate them, and the other nodes would have to catch up
	// with a slower full copy.
	replicationTimeout = 10 * time.Second
)

// A loader restores the keys of a backup into an empty keyspace, several chunks at a
// time.
type loader struct {
	*target
	part         *backup.Part
	retryTimeout time.Duration // how long to retry a chunk while the node is overloaded; 0 means forever
	expired      int

	skipAcks atomic.Bool // set once a member is too slow or down; later chunks do not wait for replication
	lastKey  string      // key of the most recently sent change
	sent     int
	workers  sync.WaitGroup
	permits  chan struct{}
	failed   chan error // holds the first error
}

func (l *loader) run(ctx context.Context, t *Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer t.progress("")
	l.permits, l.failed = make(chan struct{}, maxChunksInFlight), make(chan error, 1)
	err := func() error {
		for changes, err := range l.part.Changes() {
			if err != nil {
				return err
			}
			if changes = l.dropExpired(changes, time.Now()); len(changes) == 0 {
				continue
			}
			// This chunk continues the last key of the previous chunk. Wait for that
			// chunk, because the entries of a log must be applied in order.
			if changes[0].Key == l.lastKey {
				l.workers.Wait()
			}
			l.lastKey = changes[len(changes)-1].Key
			select {
			case l.permits <- struct{}{}:
			case err := <-l.failed:
				return err
			}
			l.workers.Go(func() {
				if err := l.send(ctx, changes); err != nil {
					select {
					case l.failed <- err:
					default: // keep only the first error
					}
				}
				<-l.permits
			})
			l.sent += len(changes)
			t.progress(fmt.Sprintf("%s: %s of %s values", l.ks.Name(), display.Thousands(l.sent), display.Thousands(l.part.Count.Changes)))
		}
		return nil
	}()
	if err != nil {
		cancel()
	}
	l.workers.Wait()
	// Report a worker's error only if the loop succeeded. Otherwise the workers failed
	// just because they were canceled.
	if err == nil {
		select {
		case err = <-l.failed:
		default:
		}
	}
	if err != nil {
		return &usererr.Error{Cause: err, Text: fmt.Sprintf("%v: the restore is incomplete; resume it with 'meshkv restore --wins backup'", err)}
	}
	return nil
}

// dropExpired removes expired changes in place. For changes that expire later, it also
// sets a TTL, because older nodes ignore the Expires field.
func (l *loader) dropExpired(changes []client.Change, now time.Time) []client.Change {
	kept := changes[:0]
	for _, c := range changes {
		// An expiry is sent even if it has passed, because an earlier chunk may have
		// created the key.
		if !c.Expires.IsZero() && c.Verb != client.VerbExpire {
			if c.TTL = c.Expires.Sub(now); c.TTL <= 0 {
				l.expired++
				continue
			}
		}
		kept = append(kept, c)
	}
	return kept
}

func (l *loader) send(ctx context.Context, changes []client.Change) error {
	return retryOverloaded(ctx, l.retryTimeout, func() error { return l.put(ctx, changes) })
}

// retryOverloaded calls put repeatedly while it fails with ErrOverloaded. Retrying is
// safe, because that error guarantees that the write was not applied. The retries stop
// after timeout; 0 means no limit.
func retryOverloaded(ctx context.Context, timeout time.Duration, put func() error) error {
	for start := time.Now(); ; {
		err := put()
		if err == nil || !errors.Is(err, client.ErrOverloaded) || errors.Is(err, client.ErrUnknownOutcome) || timeout > 0 && time.Since(start) > timeout {
			return err
		}
		if err := wait.Sleep(ctx, overloadRetryDelay); err != nil {
			return err
		}
	}
}

// put writes one chunk. For an eventual keyspace, it also waits until all members have
// the chunk. After the first such wait fails, later chunks no longer wait.
func (l *loader) put(ctx context.Context, changes []client.Change) error {
	m := merger{target: l.target, override: l.strong == nil && l.hasSettings}
	if l.strong != nil || l.skipAcks.Load() {
		return m.apply(ctx, changes)
	}
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	_, err := l.ks.Update(ctx, changes, &client.UpdateOptions{Override: m.override, Acks: client.AcksAll})
	if errors.Is(err, client.ErrWriteConcern) { // the chunk was written, but not replicated in time
		l.skipAcks.Store(true)
		return nil
	}
	return err
}
