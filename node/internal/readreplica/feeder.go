package readreplica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/bridge"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
)

const (
	// announceInterval is how often the Raft leader gossips the keyspace's latest
	// sequence number and revision. Mirrors use these announcements to tell how stale
	// they are, so the interval limits the precision of that estimate. Users alert on the
	// estimate, so an idle keyspace announces just as often.
	announceInterval = pulse.Beat
	// feedRetryDelay is how long a feeder waits after the mirror has rejected a batch.
	feedRetryDelay = time.Second
)

// A source is the Raft replica from which a feeder reads. Tests substitute a fake.
type source interface {
	// View returns the current state.
	View() *machine.View
	// Follow returns the current state and a stream of all later changes.
	Follow() (*machine.View, changeStream)
	// Leads reports whether this replica is the leader, and its View includes everything
	// that earlier leaders committed.
	Leads(ctx context.Context) bool
}

// A changeStream delivers changes in order and without gaps; see replica.Watcher.
type changeStream interface {
	Next(ctx context.Context) ([]*machine.Change, error)
	Close()
}

// replicaSource adapts a Raft replica to the source interface.
type replicaSource struct {
	*replica.Replica
	caughtUpTerm uint64 // the last term in which this replica is known to have applied the whole log
}

// Follow implements source.
func (s *replicaSource) Follow() (*machine.View, changeStream) { return s.WatchState("") }

// Leads implements source.
func (s *replicaSource) Leads(ctx context.Context) bool {
	state, _ := s.Group().Leadership()
	// After a restart, a replica can win an election before it has applied its log, so
	// its view may be stale. Once per term, do a linearizable read, which waits until
	// the log is applied.
	if state.Leads && s.caughtUpTerm != state.Term {
		if _, err := s.Read(ctx); err != nil {
			return false
		}
		s.caughtUpTerm = state.Term
	}
	return state.Leads
}

// A feeder copies the changes of a local Raft replica into the local mirror, from which
// they spread to other nodes by gossip.
//
// Every member of the Raft group runs a feeder, not only the leader. The duplicates are
// harmless: all feeders derive identical ops from the same log, and a mirror ignores
// ops that it already has.
//
// A feeder reads the state machine's history like a watch, so it needs no queue and
// never delays Raft. If the history it needs has been compacted, or the disk is
// overloaded, it restarts from the full state. The cost of a restart is proportional to
// what has changed.
type feeder struct {
	mirror *keyspace.Keyspace
	source source
	log    *slog.Logger
	now    func() time.Time // the node's wall clock
}

// run feeds the mirror until ctx is done or the mirror or the replica is closed. It returns
// the cause of ctx, or an error that matches client.ErrUnavailable or replica.ErrWatchClosed.
func (f *feeder) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var announcing sync.WaitGroup
	announcing.Go(func() { f.announce(ctx) })
	defer func() {
		cancel()
		announcing.Wait()
		f.mirror.StopFeeding(f.now())
	}()
	for {
		err := f.follow(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, machine.ErrCompacted): // the feeder fell behind the history; restart at once
		case errors.Is(err, client.ErrOverloaded), errors.Is(err, gossip.ErrFeed):
			if wait.Sleep(ctx, feedRetryDelay) != nil {
				return context.Cause(ctx)
			}
		default:
			return fmt.Errorf("copy committed changes to read-only replica %s: %w", f.mirror.Name(), err)
		}
		f.log.Debug("restarting the updates of a read-only replica from the keyspace's full state", "err", err)
	}
}

// follow feeds the current state, and then every change, until an error occurs.
func (f *feeder) follow(ctx context.Context) error {
	view, stream := f.source.Follow()
	defer stream.Close()
	if err := f.mirror.FeedState(ctx, bridge.StateOf(f.mirror.Origin(), view)); err != nil {
		return err
	}
	for {
		changes, err := stream.Next(ctx)
		if err != nil {
			return err
		}
		if err := f.mirror.Feed(f.now(), bridge.Ops(f.mirror.Origin(), changes)); err != nil {
			return err
		}
	}
}

// announce periodically gossips the keyspace's latest sequence number and revision
// while this node is the Raft leader.
func (f *feeder) announce(ctx context.Context) {
	for {
		if f.source.Leads(ctx) {
			st := f.source.View().Status()
			f.mirror.Announce(f.now(), uint64(st.Seq), uint64(st.Revision))
		}
		if wait.Sleep(ctx, pulse.Until(time.Now(), announceInterval)) != nil {
			return
		}
	}
}
