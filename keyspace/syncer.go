package keyspace

import (
	"context"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/storage"
)

// A Syncer notifies a node's keyspaces when remote writes have reached the disk, so
// that they can send durable acknowledgements. It is safe for concurrent use.
type Syncer struct {
	writer *storage.Writer
	wake   chan struct{} // capacity 1; signaled when pending gains an entry

	mu      sync.Mutex                // protects pending
	pending map[*Keyspace]pendingSync // one merged entry per keyspace
}

// A pendingSync holds the dots to acknowledge once the commit with this ticket is done.
type pendingSync struct {
	dots   []crdt.Dot
	ticket storage.Ticket
}

// NewSyncer returns a Syncer for the commits of w. Nothing is acknowledged until Run is
// called.
func NewSyncer(w *storage.Writer) *Syncer {
	return &Syncer{writer: w, wake: make(chan struct{}, 1), pending: make(map[*Keyspace]pendingSync)}
}

// add arranges for k to acknowledge the writes up to dots once the disk commit with
// ticket t is done. If k already has an entry, the two are merged, and wait for the
// later commit. That is correct because commits complete in order, and acknowledging a
// dot also acknowledges its writer's earlier dots. The caller must hold k.mu.
func (s *Syncer) add(k *Keyspace, dots []crdt.Dot, t storage.Ticket) {
	s.mu.Lock()
	earlier := s.pending[k]
	for _, d := range dots { // keep only the newest dot per incarnation, however slow the disk is
		if i := slices.IndexFunc(earlier.dots, func(o crdt.Dot) bool { return o.Inc == d.Inc }); i >= 0 {
			earlier.dots[i] = d
		} else {
			earlier.dots = append(earlier.dots, d)
		}
	}
	s.pending[k] = pendingSync{dots: earlier.dots, ticket: t}
	s.mu.Unlock()
	wait.Notify(s.wake)
}

// Run sends the notifications until ctx is done.
func (s *Syncer) Run(ctx context.Context) {
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		s.mu.Lock()
		all := s.pending
		s.pending = make(map[*Keyspace]pendingSync, len(all))
		s.mu.Unlock()
		for k, d := range all {
			if s.writer.Wait(ctx, d.ticket) != nil {
				return // the node is stopping, possibly because its disk failed
			}
			failpoint.Hit("keyspace.synced.before-ack")
			now := k.env.now()
			k.drive(now, func() { k.rep.Synced(now, d.dots) })
		}
	}
}
