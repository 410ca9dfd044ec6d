package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A target identifies one of the keyspaces that share a Raft log. The field epoch
// counts the keyspace's own re-creations and recoveries, excluding recoveries of the
// log. A log with a single keyspace uses the zero target.
type target struct {
	id    string
	epoch uint64
}

// LogConfig configures a shared Log. Group, Name, Node, Calls, Halted and Logger have
// the same meaning as in Config.
type LogConfig struct {
	Group group.Config
	Name  string
	Node  string
	Calls Caller
	// Epoch is the number of times that the log has been recovered.
	Epoch uint64
	// Ended reports whether the keyspace with the given ID was permanently removed. The
	// leader deletes such keyspaces from the log.
	Ended func(id string) bool
	// Exists asks the cluster whether the keyspace with the given ID still exists, and
	// returns nil if so. The leader calls it before creating a keyspace in the log,
	// because its own view may be stale. Re-creating a removed keyspace would reissue
	// its fencing tokens.
	Exists func(ctx context.Context, id string) error
	// Deleted, if not nil, is called in the background with the last state of each keyspace that the
	// log deletes. If the process crashes before it returns, it is called again after the restart.
	Deleted func(id string, last *machine.View)
	Halted  func(error)
	Logger  *slog.Logger
}

// A Log is one member of a Raft group that several strong keyspaces share. Their
// commands are batched into the same entries, so fifty keyspaces cost about as much as
// one. Each keyspace has its own state, leases and history. A Log is safe for
// concurrent use.
type Log struct {
	cfg     LogConfig
	group   *group.Group
	fsm     *sharedFSM
	batcher *batcher

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup
	once   sync.Once
	err    error

	wake chan struct{} // capacity 1; asks the leader to check for removed keyspaces
}

// OpenLog starts a member of a shared log. The caller must close it, after closing its
// replicas.
func OpenLog(c LogConfig) (*Log, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	l := &Log{cfg: c, fsm: newSharedFSM(c.Epoch), wake: make(chan struct{}, 1)}
	l.fsm.onHalt, l.fsm.onDelete = c.Halted, c.Deleted
	c.Group.FSM = l.fsm
	g, err := group.Open(c.Group)
	if err != nil {
		return nil, fmt.Errorf("open the shared Raft log %s: %w", c.Name, err)
	}
	l.group, l.batcher = g, newBatcher(g, packShared)
	l.ctx, l.cancel = context.WithCancel(context.Background()) // canceled by Close
	l.work.Go(func() { g.Lead(l.ctx, l.lead) })
	return l, nil
}

// Open starts the replica of one keyspace in the log. The keyspace's id must never be
// reused. c.Group is ignored, and c.Epoch is the keyspace's own epoch. Closing the
// replica does not affect the log.
func (l *Log) Open(id string, c Config) (*Replica, error) {
	c.Node, c.Calls = l.cfg.Node, l.cfg.Calls
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	c.Group.ID = l.cfg.Group.ID
	r := &Replica{cfg: c, log: c.Logger, state: l.fsm.stateOf(id), to: target{id, c.Epoch}, shared: l, requests: newRequestPool(), group: l.group, batcher: l.batcher}
	r.tasks = newLeaderTasks(r)
	r.state.setOnApplied(r.tasks.onApplied)
	r.start()
	return r, nil
}

// Tidy asks this member, if it is the leader, to delete the keyspaces for which
// LogConfig.Ended is true. A new leader does that on its own. The local replicas of
// those keyspaces must be closed first.
func (l *Log) Tidy() { wait.Notify(l.wake) }

// Keyspaces returns the IDs of the keyspaces that exist in this member's state.
func (l *Log) Keyspaces() []string { return l.fsm.ids() }

// Group returns the Raft group, for access to its status and configuration.
func (l *Log) Group() *group.Group { return l.group }

// lead deletes removed keyspaces from the log for as long as this member is the leader.
func (l *Log) lead(ctx context.Context, _ uint64) {
	for {
		if err := l.deleteRemoved(ctx); err != nil {
			l.cfg.Logger.Debug("cannot delete removed keyspaces from the shared log; retrying", "err", err)
			if wait.Sleep(ctx, maxBackoff) != nil {
				return
			}
			continue
		}
		select {
		case <-l.wake:
		case <-ctx.Done():
			return
		}
	}
}

func (l *Log) deleteRemoved(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if _, err := l.group.ReadIndex(ctx); err != nil { // ensures that all earlier entries are applied locally
		return err
	}
	for _, id := range l.fsm.ids() {
		if !l.cfg.Ended(id) {
			continue
		}
		if _, err := l.group.Propose(ctx, appendSection(nil, sectionDelete, target{id: id}, nil)); err != nil {
			return err
		}
	}
	return nil
}

// Close stops the member; see group.Group.Close. It may be called more than once.
func (l *Log) Close(ctx context.Context) error {
	l.once.Do(func() {
		closeBatcher(ctx, l.batcher)
		l.cancel()
		l.fsm.close()
		l.err = l.group.Close(ctx)
		l.work.Wait()
		l.fsm.awaitDeletions()
		l.batcher.wait() // Raft has resolved every proposal by now
	})
	return l.err
}

// closeBatcher closes b, and waits for its entries in flight until ctx is done. Closing
// the group aborts any that remain.
func closeBatcher(ctx context.Context, b *batcher) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		b.close()
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// errNotCreated means that the shared log has not created the keyspace yet, or has
// deleted it.
var errNotCreated = errors.New("the keyspace does not exist in its Raft group: it is still being created, or was removed")

// ensureCreated creates the keyspace in its shared log, if necessary. It runs on the
// leader, with a ctx that is canceled when leadership is lost.
func (r *Replica) ensureCreated(ctx context.Context) error {
	if r.shared == nil || !errors.Is(r.state.err(), errNotCreated) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	if err := r.shared.cfg.Exists(ctx, r.to.id); err != nil {
		return err
	}
	_, err := r.group.Propose(ctx, appendSection(nil, sectionCreate, r.to, nil))
	return err
}
