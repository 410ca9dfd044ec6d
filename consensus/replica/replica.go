package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/model/scriptcache"
)

// A Caller sends RPCs to the same group's replicas on other nodes; see calls.Client.
type Caller interface {
	Call(ctx context.Context, node, group string, kind calls.Kind, body []byte) ([]byte, error)
}

// Config configures a Replica. Group, Name, Node and Calls are required.
type Config struct {
	// Group configures the Raft group; its FSM field is ignored. Each server's address
	// equals its ID, and has the form "node name/disk ID".
	Group group.Config
	// Name identifies the group in RPCs.
	Name string
	// Node is the name of this node.
	Node  string
	Calls Caller

	// Epoch increases with each recovery or re-creation of the keyspace. Fencing tokens
	// and revisions start above those of all earlier epochs.
	Epoch uint64
	// Floor returns the value to which the keyspace's revisions, fencing tokens and
	// lease IDs must be advanced before it serves clients; see machine.Advance. The
	// result may grow while the replica runs. Optional.
	Floor func() uint64
	// Quota limits the bytes of data and history. If it is 0, the current quota is
	// kept, which is initially machine.DefaultQuota.
	Quota uint64
	// HistoryRoom limits the history that can be read and watched, in addition to the
	// quota. Given the current size of the history in bytes, it returns the size that
	// this node's memory allows. Default: no limit.
	HistoryRoom func(has uint64) uint64
	// HistoryRetention is how long the leader retains history that fits those limits. The
	// default is one hour. A negative value means no limit on age.
	HistoryRetention time.Duration
	// Halted is called once if the replica halts because the log contains a command
	// from a newer version. It is called while commands are being applied, so it must
	// not wait for the replica.
	Halted func(error)
	// Now reads the wall clock that timestamps commands and converts expiry times.
	// Default: time.Now.
	Now func() time.Time
	// Logger receives debug messages. Default: discard.
	Logger *slog.Logger
}

func (c *Config) now() time.Time {
	if c.Now == nil {
		return time.Now()
	}
	return c.Now()
}

func (c Config) withDefaults() (Config, error) {
	if c.Name == "" || c.Node == "" || c.Calls == nil {
		return c, errors.New("replica: Config.Name, Node and Calls are required")
	}
	if c.HistoryRoom == nil {
		c.HistoryRoom = func(has uint64) uint64 { return has }
	}
	if c.HistoryRetention == 0 {
		c.HistoryRetention = historyAge
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c, nil
}

// A Replica is one node's replica of a strong keyspace. It is safe for concurrent use.
type Replica struct {
	cfg       Config
	log       *slog.Logger
	group     *group.Group
	shared    *Log   // the Raft log shared with other keyspaces, which owns group and batcher; nil if not shared
	to        target // identifies this keyspace in a shared log
	state     *state
	batcher   *batcher
	forwarder forwarder
	requests  *requestPool
	reads     *reader
	tasks     *leaderTasks
	time      timekeeper

	reservations reservations              // used while this replica is the leader
	scripts      scriptcache.Cache[string] // sources of Redis scripts; used while this replica is the leader

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup
	once   sync.Once
	err    error
}

// Open starts a replica that has its own Raft group. The caller must call Close.
func Open(c Config) (*Replica, error) {
	c, err := c.withDefaults()
	if err != nil {
		return nil, errors.Join(err, c.Group.Transport.Close())
	}
	r := &Replica{cfg: c, log: c.Logger, state: newState(c.Epoch), requests: newRequestPool()}
	r.state.onHalt = c.Halted
	r.tasks = newLeaderTasks(r)
	r.state.onApplied = r.tasks.onApplied // must be set before group.Open applies entries
	c.Group.FSM = r.state
	if r.group, err = group.Open(c.Group); err != nil {
		return nil, fmt.Errorf("open the replica of Raft group %s: %w", c.Name, err)
	}
	r.batcher = newBatcher(r.group, pack)
	r.start()
	return r, nil
}

// start launches the replica's background goroutines. Its group must be running.
func (r *Replica) start() {
	r.reads = newReader(r)
	r.time.group.Store(r.group)
	r.ctx, r.cancel = context.WithCancel(context.Background()) // canceled by Close
	r.work.Go(r.reads.run)
	r.work.Go(func() { r.group.Lead(r.ctx, r.tasks.lead) })
}

// Close stops the replica; see group.Group.Close. A shared log keeps running. Close may
// be called more than once.
func (r *Replica) Close(ctx context.Context) error {
	r.once.Do(func() {
		if r.shared != nil {
			r.cancel()
			r.state.close(false)
			r.work.Wait()
			r.shared.fsm.release(r.to.id)
			return
		}
		closeBatcher(ctx, r.batcher)
		r.cancel()
		r.state.close(false)
		r.err = r.group.Close(ctx)
		r.work.Wait()
		r.batcher.wait() // Raft has resolved every proposal by now
	})
	return r.err
}

// Group returns the Raft group, for access to its status and configuration.
func (r *Replica) Group() *group.Group { return r.group }

// Nodes returns the nodes that have a replica, according to the last known
// configuration. It may be empty just after startup.
func (r *Replica) Nodes() (nodes []string) {
	for _, m := range r.group.Configuration().Members {
		nodes = append(nodes, nodeOf(m.Addr))
	}
	return nodes
}

// Serves reports whether clients should use this replica. That requires two things. The
// replica must be a voter, because one that was not added yet, or was removed, has no
// leader to forward requests to. And its disk must be able to store committed entries.
// A replica that has just started and knows no configuration is assumed to be a voter.
func (r *Replica) Serves() bool {
	c := r.group.Configuration()
	m, ok := c.Member(r.cfg.Group.ID)
	return (c.Index == 0 || ok && m.Voter) && !r.group.CannotStore()
}

// View returns the local state, which may be stale.
func (r *Replica) View() *machine.View { return r.state.view() }

// Status returns View().Status() without the cost of creating a view.
func (r *Replica) Status() machine.Status {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.machine.Status()
}

// Entry returns View().Get(key) without the cost of creating a view.
func (r *Replica) Entry(key string) *machine.Entry {
	r.state.mu.Lock()
	defer r.state.mu.Unlock()
	return r.state.machine.Get(key)
}

// ViewAt waits until this replica has applied the command at index, and returns the
// local state.
func (r *Replica) ViewAt(ctx context.Context, index uint64) (*machine.View, error) {
	return r.state.viewAt(ctx, index)
}
