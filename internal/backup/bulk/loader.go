package bulk

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

const (
	// maxChunksInFlight is how many chunks a restore writes concurrently. Concurrency
	// helps because a busy node can process further chunks (two per member) before it
	// acknowledges the first.
	maxChunksInFlight = 8
	// replicationTimeout is how long a restore waits for all members to acknowledge a
	// chunk. The wait provides backpressure. Without it, one node would accept writes
	// faster than it can replicate them, and the other nodes would have to catch up
	// with a slower full copy.
	replicationTimeout = 10 * time.Second
)

// A loader is the state of one [Target.Load].
type loader struct {
	*Target
	filter expiryFilter

	skipAcks atomic.Bool // set once a member is too slow or down; later chunks do not wait for replication
	workers  sync.WaitGroup
	failed   chan error // holds the first error
}

// Load writes the chunks of a backup into an empty keyspace, several at a time. total is
// the number of changes in chunks. Load skips what has expired.
func (t *Target) Load(ctx context.Context, chunks iter.Seq2[[]client.Change, error], total int) (_ LoadCounts, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer t.Conn.ShowProgress("")
	l := loader{Target: t, failed: make(chan error, 1)}
	if err = l.dispatch(ctx, chunks, total); err != nil {
		cancel()
	}
	l.workers.Wait()
	// Report a worker's error only if dispatch succeeded. Otherwise the workers failed
	// just because they were canceled.
	if err == nil {
		select {
		case err = <-l.failed:
		default:
		}
	}
	return l.filter.LoadCounts, err
}

// dispatch starts a worker for each chunk, until one of them fails.
func (l *loader) dispatch(ctx context.Context, chunks iter.Seq2[[]client.Change, error], total int) error {
	permits := make(chan struct{}, maxChunksInFlight)
	lastKey, sent := "", 0
	for changes, err := range chunks {
		if err != nil {
			return err
		}
		if changes = l.filter.apply(changes, time.Now()); len(changes) == 0 {
			continue
		}
		// This chunk continues the last key of the previous chunk. Wait for that
		// chunk, because the entries of a log must be applied in order.
		if changes[0].Key == lastKey {
			l.workers.Wait()
		}
		lastKey = changes[len(changes)-1].Key
		select {
		case permits <- struct{}{}:
		case err := <-l.failed:
			return err
		}
		l.workers.Go(func() {
			if err := retryOverloaded(ctx, l.Conn.RetryTimeout, func() error { return l.put(ctx, changes) }); err != nil {
				select {
				case l.failed <- err:
				default: // keep only the first error
				}
			}
			<-permits
		})
		sent += len(changes)
		l.Conn.ShowProgress(fmt.Sprintf("%s: %s of %s values", l.Name(), display.Thousands(sent), display.Thousands(total)))
	}
	return nil
}

// put writes one chunk. For an eventual keyspace, it also waits until all members have
// the chunk. After the first such wait fails, later chunks no longer wait.
func (l *loader) put(ctx context.Context, changes []client.Change) error {
	if l.Strong != nil || l.skipAcks.Load() {
		return l.apply(ctx, changes, nil, l.HasSettings())
	}
	ctx, cancel := context.WithTimeout(ctx, replicationTimeout)
	defer cancel()
	_, err := l.Keyspace.Update(ctx, changes, &client.UpdateOptions{Override: l.HasSettings(), Acks: client.AcksAll})
	if errors.Is(err, client.ErrWriteConcern) { // the chunk was written, but not replicated in time
		l.skipAcks.Store(true)
		return nil
	}
	return err
}
