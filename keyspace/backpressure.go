package keyspace

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// queueBytes limits the total size of the ops queued for peers, across all
	// keyspaces and links of a node. Above it, the largest queues are dropped and
	// anti-entropy repairs the loss.
	queueBytes = 64 << 20
	// stopBacklog is the size of the disk write backlog, in bytes, at which the node
	// stops reading from its peers, unless the disk is stalled. Well-behaved peers never
	// reach it: they are asked to pause at a much smaller backlog, and the data in flight
	// at that point stays below this limit.
	stopBacklog = 96 << 20
	// minBacklogPoll and maxBacklogPoll bound the delay between two polls of waitWhile.
	minBacklogPoll, maxBacklogPoll = time.Millisecond, 100 * time.Millisecond
)

// budget implements gossip.Budget. It counts the bytes that a node has queued for
// peers.
type budget struct{ bytes atomic.Int64 }

func (b *budget) Add(n int) (over bool) { return b.bytes.Add(int64(n)) > queueBytes }

// pauses reports whether other nodes' changes to a keyspace must wait for the disk. Those of system
// keyspaces never do: they are small, and the node needs them to follow its cluster.
func (e *Env) pauses(name string) bool {
	return e.Writer != nil && e.Writer.Saturated() && !isSystemName(name)
}

// Throttle applies backpressure, and must be called after each received frame. If the
// store's writer is saturated, it asks the peers to pause. If the backlog keeps growing anyway,
// it blocks until the disk catches up, so that the stream's flow control stops them. It does not
// wait for a stalled disk, because the stream carries the system keyspaces too.
func (k *Keyspace) Throttle(ctx context.Context) error {
	if !k.env.pauses(k.name) {
		return nil
	}
	now := k.env.now()
	k.drive(now, func() { k.rep.SetChoked(now, true) })
	return waitWhile(ctx, func() bool {
		bytes, _ := k.env.Writer.Backlog()
		return bytes >= stopBacklog && !k.env.Writer.Stalled()
	})
}

// waitWhile polls a state of the store's writer. It does not wait for a commit, because the disk
// may turn out to be stalled.
func waitWhile(ctx context.Context, behind func() bool) error {
	for delay := minBacklogPoll; behind(); delay = backoff.Next(delay, minBacklogPoll, maxBacklogPoll) {
		if err := wait.Sleep(ctx, delay); err != nil {
			return err
		}
	}
	return nil
}

// unchoke lets the peers resume sending writes once the disk has caught up, or has turned out
// to be stalled. The caller must hold k.mu.
func (k *Keyspace) unchoke(now time.Time) {
	if k.rep.Choked() && !k.env.pauses(k.name) {
		k.rep.SetChoked(now, false)
	}
}
