package group

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/meshkv/meshkv/consensus/heartbeat"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/raftnet"
)

// A Server identifies one replica of a group.
type Server struct {
	ID   string // permanent ID of the replica; a replica that lost its disk gets a new one
	Addr string // address at which the replica's node accepts streams
}

// Config configures a Group. ID, Dir, Log, Transport and FSM are required.
type Config struct {
	// ID is this replica's Server.ID.
	ID string
	// Dir is the directory for snapshots and the saved commit index. It is created if
	// necessary, and must not be shared with another group.
	Dir string
	// Log stores the Raft log, term and vote. It must stay open until the Group is
	// closed.
	Log logstore.Log
	// Transport sends RPCs to the other replicas of the group. The Group closes it.
	Transport *raftnet.Member
	FSM       FSM

	// Heartbeats coalesces this group's heartbeats with those of other groups where
	// possible. The Group closes it. If nil, each heartbeat is a separate RPC.
	Heartbeats *heartbeat.Line
	// Bootstrap lists the initial voters of a new group. The list must be decided once,
	// and be identical on every replica that sets it. It is ignored if the replica
	// already has Raft state. If it is empty, a new replica waits to be added by the
	// leader.
	Bootstrap []Server

	// Failed is called once if the replica's log fails. The replica has then stopped
	// taking part in the group, and the caller must close it.
	Failed func(error)
	// Reopen asks the caller to close the replica and open it again, to repair its log.
	// A repair is needed if the leader's snapshot conflicts with the log, if a full
	// disk has left Raft assuming that unstored entries exist, or after LostCommits. Reopen must
	// not wait for the restart. If Reopen is nil, the repair happens whenever the replica is next
	// opened.
	Reopen func()
	// LostCommits, if set, is called when a leader has overwritten entries that this replica knows
	// to be committed. That happens only if a voter's disk was rolled back. It must not block.
	LostCommits func()

	// Election is the election timeout. A follower waits between one and three times
	// this long for a message from the leader. It does not vote for another candidate
	// before the timeout has passed. With the default of 500 ms, a new leader is
	// elected about 1 s after the old one dies.
	Election time.Duration
	// MaxInFlight limits the total bytes of proposals that await their outcome. Beyond
	// it, Propose returns ErrOverloaded. Default 32 MiB.
	MaxInFlight int64
	// SnapshotThreshold is the number of new entries that triggers a snapshot (default
	// 8,192). TrailingLogs is the number of entries retained after a snapshot, for
	// followers that lag (default 10,240).
	SnapshotThreshold, TrailingLogs uint64
	// Logger receives Raft's errors at Warn level and its other messages at Debug
	// level. Default: discard.
	Logger *slog.Logger
}

const (
	// snapshotInterval is how often Raft checks whether a snapshot is due. Raft adds
	// jitter of up to the same amount.
	snapshotInterval = 30 * time.Second
	// maxAppendEntries is the most entries in one log write or one AppendEntries
	// request. It is kept small because Raft allocates a slice of this size for each
	// follower after every commitTimeout, even when idle. With 512 instead of 128, idle
	// groups cost twice as much.
	maxAppendEntries = 128
	// commitTimeout is how often Raft sends an empty append to an idle follower. Jitter
	// can double the interval.
	//
	// A lower value would speed up two rare cases: a follower that missed the message
	// announcing a commit, and resending entries after a broken connection. But each
	// timeout wakes Raft once per follower. At 200 ms, that caused a fifth of all
	// wakeups of idle groups.
	commitTimeout = 500 * time.Millisecond
	// reachTimeout limits how long an append waits for an unreachable follower to come
	// back.
	reachTimeout = 30 * time.Second
	// enqueueTimeout limits how long a command waits for a slot in Raft's queue.
	enqueueTimeout = time.Second
)

// withDefaults checks the required fields and returns c with defaults filled in.
func (c Config) withDefaults() (Config, error) {
	if c.ID == "" || c.Dir == "" || c.Log == nil || c.Transport == nil || c.FSM == nil {
		return c, errors.New("group: Config.ID, Dir, Log, Transport and FSM are required")
	}
	return c.defaults(), nil
}

func (c Config) defaults() Config {
	c.Election = cmp.Or(c.Election, 500*time.Millisecond)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 32<<20)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 8192)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 10240)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	return c
}

// raft returns the hashicorp/raft configuration. Pre-vote is on by default, so a
// replica that returns from a partition does not disrupt the leader.
func (c Config) raft(logger hclog.Logger) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.ID)
	r.HeartbeatTimeout = c.Election
	r.ElectionTimeout = c.Election
	// A leader that loses contact with a majority steps down at about the time when
	// another can be elected. Reads do not rely on this lease.
	r.LeaderLeaseTimeout = c.Election
	r.CommitTimeout = commitTimeout
	r.MaxAppendEntries = maxAppendEntries
	r.BatchApplyCh = true
	r.SnapshotThreshold = c.SnapshotThreshold
	r.SnapshotInterval = snapshotInterval
	r.TrailingLogs = c.TrailingLogs
	r.ShutdownOnRemove = false // the caller of Remove closes the replica
	r.NoLegacyTelemetry = true
	r.Logger = logger
	return r
}

// bootstrap writes the initial configuration to the log, unless the replica already has
// Raft state.
func (c Config) bootstrap(r *raft.Config, snapshots raft.SnapshotStore, transport raft.Transport) error {
	if len(c.Bootstrap) == 0 {
		return nil
	}
	hasState, err := raft.HasExistingState(c.Log, c.Log, snapshots)
	if err != nil || hasState {
		return err
	}
	var voters raft.Configuration
	for _, s := range c.Bootstrap {
		voters.Servers = append(voters.Servers, raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.Addr)})
	}
	return raft.BootstrapCluster(r, c.Log, c.Log, snapshots, transport, voters)
}

// A logSink forwards Raft's hclog output to a slog.Logger.
type logSink struct{ log *slog.Logger }

func newLogger(log *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	l.RegisterSink(logSink{log})
	return l
}

// isUnreachableMessage reports whether a Raft log message only means that a peer is
// unreachable. Raft logs these on every attempt, and cluster membership already reports
// which nodes are down.
func isUnreachableMessage(msg string) bool {
	return slices.ContainsFunc([]string{
		"failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries", "failed to make requestVote RPC",
		"failed to make requestPreVote RPC", "failed to send snapshot to", "failed to make timeoutNow RPC",
	}, func(prefix string) bool { return strings.HasPrefix(msg, prefix) })
}

// Accept implements hclog.SinkAdapter.
func (s logSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	if level == hclog.Trace {
		return
	}
	for i, a := range args {
		if f, ok := a.(hclog.Format); ok {
			args[i] = fmt.Sprintf(fmt.Sprint(f[0]), f[1:]...)
		}
	}
	if level >= hclog.Error && !isUnreachableMessage(msg) {
		s.log.Warn(msg, args...)
		return
	}
	s.log.Debug(msg, args...)
}
