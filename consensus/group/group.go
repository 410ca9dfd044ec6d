package group

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/meshkv/meshkv/internal/base/failpoint"
	"github.com/meshkv/meshkv/storage"
)

// A Group is one replica of a Raft group. Safe for concurrent use.
type Group struct {
	cfg       Config
	raft      *raft.Raft
	log       *asyncLog
	transport *transport
	progress  *progress
	transfers transfers
	applier   *applier
	reads     *reader
	roundTrip roundTripCache
	snapshots *snapshotStore

	opened       time.Time           // when Open started Raft
	startCommit  entryID             // the saved commit at that time, or zero; see saved_commit.go
	restoredAsOf time.Time           // when that commit was saved
	replayed     atomic.Pointer[FSM] // the result of Replay, while it is needed
	replayLock   chan struct{}       // capacity 1; full while Replay builds its result

	leadership     leadership
	leaderCtx      atomic.Pointer[leaderContext]
	conflict       atomic.Pointer[entryID] // last entry of the leader's snapshot, if it conflicts with the local log; otherwise nil
	wantTransfer   chan struct{}           // capacity 1; asks for a leadership transfer because the disk is full
	transferFailed atomic.Bool             // the disk is full and no other voter took over

	ctx    context.Context // canceled after Raft has shut down
	cancel context.CancelFunc
	work   sync.WaitGroup // all background goroutines; Close waits for them

	mu       sync.Mutex // protects the fields below
	closing  bool
	inFlight int64         // bytes of proposals that await their outcome
	pending  int           // calls into Raft that await their outcome
	idle     chan struct{} // closed when closing and pending is 0
	done     chan struct{} // closed when Close has finished
	err      error         // the result of Close
}

// Open starts a replica, which immediately takes part in elections. The caller must
// call Close.
func Open(c Config) (*Group, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, err
	}
	logger := newLogger(c.Logger)
	g := &Group{cfg: c, progress: newProgress(), wantTransfer: make(chan struct{}, 1), idle: make(chan struct{}), done: make(chan struct{})}
	snapshots, err := openSnapshots(c.Dir, c.Logger, logger)
	if err == nil {
		err = snapshots.check(c.Log)
	}
	if err != nil {
		if c.Heartbeats != nil {
			c.Heartbeats.Close()
		}
		return nil, fmt.Errorf("open the Raft snapshots: %w", errors.Join(err, c.Transport.Close()))
	}
	// Raft may write to its log before NewRaft returns, when g.raft is not set yet.
	var running atomic.Pointer[raft.Raft]
	g.log = newAsyncLog(c.Log, func() bool { r := running.Load(); return r != nil && r.State() == raft.Leader })
	g.log.compactionLimit, g.log.snapshotIndex = snapshots.compactionLimit, snapshots.newest
	g.applier = newApplier(c.FSM, g.log.waitStored)
	g.transport = newTransport(c.Transport, g.progress, g.log.capCommit, c.Heartbeats)
	g.transport.onStart = func() { g.log.raftStarted.Store(true) }
	rc := c.raft(logger)
	notify := make(chan bool)
	rc.NotifyCh = notify
	if err := c.bootstrap(rc, snapshots, g.transport); err != nil {
		return nil, fmt.Errorf("bootstrap the Raft group: %w", errors.Join(err, g.transport.Close()))
	}
	defer snapshots.release()
	g.snapshots, g.startCommit = snapshots, readCommit(c.Dir) // checkedLog reads them as soon as Raft runs
	if g.raft, err = g.newRaft(rc, snapshots); err != nil {
		return nil, fmt.Errorf("start raft: %w", errors.Join(err, g.transport.Close()))
	}
	running.Store(g.raft)
	g.opened, g.replayLock = time.Now(), make(chan struct{}, 1)
	g.restoredAsOf = commitSavedAt(c.Dir, g.opened)
	g.leaderCtx.Store(newLeaderContext())
	g.raft.RegisterObserver(raft.NewObserver(nil, false, g.observe))
	g.transport.SetFastHeartbeatHandler(g.fastHeartbeat)
	g.transport.SetSnapshotFilter(g.interceptSnapshot)
	g.transport.SetAppendFilter(g.skipCompacted)
	if c.Heartbeats != nil {
		c.Heartbeats.Handle(g.handleCoalescedHeartbeat)
	}
	g.ctx, g.cancel = context.WithCancel(context.Background()) // canceled by Close
	g.leadership.changed = make(chan struct{})
	g.work.Go(func() { g.watchLeadership(notify) })
	g.work.Go(g.watchLog)
	g.work.Go(g.watchDisk)
	g.work.Go(g.saveCommits)
	if fsm, ok := c.FSM.(Sizer); ok {
		g.work.Go(func() { g.reclaimSpace(fsm) })
	}
	g.work.Go(func() { g.Lead(g.ctx, (&commitNotifier{g: g}).run) })
	g.work.Go(func() { g.Lead(g.ctx, g.watchPaths) })
	g.reads = newReader(g)
	g.work.Go(g.reads.run)
	return g, nil
}

// newRaft calls raft.NewRaft, and converts its panics on log errors into an error.
func (g *Group) newRaft(rc *raft.Config, snapshots raft.SnapshotStore) (r *raft.Raft, err error) {
	defer func() {
		if p := recover(); p != nil {
			panicErr, ok := p.(error)
			if _, bug := p.(runtime.Error); bug || !ok {
				panic(p)
			}
			err = panicErr
		}
		if cause := g.log.failure(); err != nil && cause != nil {
			err = cause // prefer the original error, because Raft's error does not wrap it
		}
	}()
	return raft.NewRaft(rc, g.applier, checkedLog{g.log, g}, g.log, snapshots, g.transport)
}

// transferRetryInterval limits how often a leader with a full disk tries to transfer
// leadership. The other voters' disks may be full too, and each election uses some of
// the remaining space.
const transferRetryInterval = 10 * time.Second

// watchLog reacts to problems with the log. When the disk is full, it transfers
// leadership. When the log fails, it closes the transport, so that peers consider this
// replica dead, and calls Config.Reopen or Config.Failed.
func (g *Group) watchLog() {
	for lastTransfer := (time.Time{}); ; {
		select {
		case <-g.wantTransfer:
			if lastTransfer.IsZero() || time.Since(lastTransfer) >= transferRetryInterval {
				g.transferLeadership(g.ctx)
				lastTransfer = time.Now()
			}
			g.transferFailed.Store(g.raft.State() == raft.Leader)
			continue
		case <-g.log.failed:
		case <-g.ctx.Done():
			return
		}
		break
	}
	cause := g.log.failure()
	err := errors.Join(cause, g.transport.Close())
	if errors.Is(cause, storage.ErrFull) && !errors.Is(cause, storage.ErrFailed) && g.cfg.Reopen != nil {
		g.cfg.Reopen()
		return
	}
	if g.cfg.Failed != nil {
		g.cfg.Failed(err)
	}
}

// CannotStore reports whether this replica cannot store what the other voters commit,
// because its disk is full or stalled. Clients should then use another replica.
func (g *Group) CannotStore() bool { return g.log.diskFull.Load() || g.Stalled() && g.hasOtherVoters() }

// Done returns a channel that is closed when Close has stopped the replica.
func (g *Group) Done() <-chan struct{} { return g.ctx.Done() }

// Uptime returns how long the replica has been running.
func (g *Group) Uptime() time.Duration { return time.Since(g.opened) }

// beginCall registers a call into Raft that adds n bytes in flight. It fails if the
// group is closing or overloaded. Otherwise the caller must call endCall.
func (g *Group) beginCall(n int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closing:
		return notApplied(ErrClosed)
	case g.inFlight > 0 && g.inFlight+int64(n) > g.cfg.MaxInFlight:
		return notApplied(ErrOverloaded)
	}
	g.inFlight += int64(n)
	g.pending++
	return nil
}

func (g *Group) endCall(n int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight -= int64(n)
	if g.pending--; g.closing && g.pending == 0 {
		close(g.idle)
	}
}

// Close stops the replica. First it waits for proposals in flight and, if it is the
// leader, transfers leadership to another voter; ctx bounds both steps. Then it shuts
// down Raft, which waits for the log and the FSM but not for other replicas. Proposals
// that are still in flight fail with ErrUnknownOutcome. Close may be called more than
// once.
func (g *Group) Close(ctx context.Context) error {
	g.mu.Lock()
	if g.closing {
		g.mu.Unlock()
		<-g.done
		return g.err
	}
	g.closing = true
	if g.pending == 0 {
		close(g.idle)
	}
	g.mu.Unlock()
	defer close(g.done)

	// Drain Raft's queue first: a running Raft resolves every future, but Shutdown may
	// drop queued ones.
	select {
	case <-g.idle:
	case <-g.log.failed: // pending calls will never complete
	case <-ctx.Done():
	}
	g.transferLeadership(ctx)
	stopped := g.raft.Shutdown()
	// Close the transport now, to abort snapshot transfers. Raft would wait for them
	// before closing it, but a stalled incoming snapshot has no deadline, and a large
	// outgoing one may take hours.
	err := g.transport.Close() // also closes open streams
	g.log.close()
	g.err = errors.Join(err, stopped.Error())
	g.log.waitIdle()
	g.err = errors.Join(g.err, g.truncateConflict())
	g.cancel()
	g.work.Wait()
	return g.err
}

// transferLeadership transfers leadership, if this replica is the leader and the group
// has another voter. It returns early when ctx is done. Raft gives up after two
// election timeouts.
func (g *Group) transferLeadership(ctx context.Context) {
	if _, leads := g.leaderTerm(); !leads || ctx.Err() != nil || g.log.failure() != nil {
		return
	}
	voters, _ := g.voters() // fails only if Raft has shut down
	target, ok := g.chooseSuccessor(slices.DeleteFunc(voters, func(s Server) bool { return s.ID == g.cfg.ID }))
	if !ok {
		return
	}
	failpoint.Hit("raft.handover.before")
	outcome := make(chan error, 1)
	go func() { // exits when Raft finishes, gives up or shuts down
		outcome <- g.raft.LeadershipTransferToServer(raft.ServerID(target.ID), raft.ServerAddress(target.Addr)).Error()
	}()
	var err error
	select {
	case err = <-outcome:
	case <-g.log.failed:
		err = g.log.failure()
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		g.cfg.Logger.Debug("Raft leadership transfer failed", "err", err)
	}
	failpoint.Hit("raft.handover.after")
}

// voters returns the voters of the latest configuration, committed or not. That is the
// configuration that Raft uses for quorums.
func (g *Group) voters() ([]Server, error) {
	f := g.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, err
	}
	var voters []Server
	for _, s := range f.Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, Server{ID: string(s.ID), Addr: string(s.Address)})
		}
	}
	return voters, nil
}

// replicatesTo reports whether s is a member of the latest configuration.
func (g *Group) replicatesTo(s raft.Server) bool {
	return slices.ContainsFunc(g.raft.GetConfiguration().Configuration().Servers, func(o raft.Server) bool {
		return o.ID == s.ID && o.Address == s.Address
	})
}

// Status is one replica's view of its group.
type Status struct {
	State    string // Follower, Candidate, Leader or Shutdown
	Term     uint64
	Leader   Server // zero if unknown
	Voters   []Server
	Last     uint64    // index of the last entry
	Commit   uint64    // commit index
	Applied  uint64    // index of the last applied command
	Waiting  uint64    // committed entries that await the FSM, including Raft's internal entries
	Heard    time.Time // last contact with the leader; zero if never, or if this replica is the leader
	InFlight int64     // bytes of proposals that await their outcome
	Confirms uint64    // ReadIndex rounds that confirmed leadership
	Appends  uint64    // AppendEntries requests sent to followers, excluding heartbeats
	Beats    uint64    // heartbeats sent as separate RPCs, not through Config.Heartbeats
}

// Status returns the replica's current status.
func (g *Group) Status() (Status, error) {
	voters, err := g.voters()
	if err != nil {
		return Status{}, err
	}
	g.mu.Lock()
	inFlight := g.inFlight
	g.mu.Unlock()
	var lastContact time.Time
	if g.raft.State() != raft.Leader {
		lastContact = g.raft.LastContact()
	}
	commit := g.commitIndex()
	return Status{
		State: g.raft.State().String(), Term: g.raft.CurrentTerm(), Leader: g.Leader(), Voters: voters,
		Last: g.raft.LastIndex(), Commit: commit, Applied: g.applier.applied(),
		Waiting: commit - min(commit, g.raft.AppliedIndex()), Heard: lastContact, InFlight: inFlight,
		Confirms: g.reads.confirms.Load(), Appends: g.progress.sent.Load(), Beats: g.progress.beats.Load(),
	}, nil
}

// commitIndex returns the highest index that is both committed and on the local disk.
func (g *Group) commitIndex() uint64 { return g.log.capCommit(g.raft.CommitIndex()) }

// Snapshot takes a snapshot now, regardless of Config.SnapshotThreshold.
func (g *Group) Snapshot() error {
	err := g.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}
