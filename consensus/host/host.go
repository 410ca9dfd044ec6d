package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/calls"
	"github.com/meshkv/meshkv/consensus/heartbeat"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/raftnet"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/consensus/streams"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// Config configures a Host. Name, Dir, Listener, Dial and Alive are required.
type Config struct {
	// Name is the node's name, and Zone is its failure domain.
	Name, Zone string
	// Dir is the directory for all of the host's files. It is created if necessary.
	Dir string
	// Listener accepts streams from other servers, and Dial opens a stream to the named
	// node.
	Listener net.Listener
	Dial     func(ctx context.Context, node string) (net.Conn, error)
	// DialTimeout limits Dial and the handshake that follows. The default of 2 s is short,
	// because a dial that started during a partition may keep hanging after it heals. Raise it
	// only if Dial has a limit of its own.
	DialTimeout time.Duration
	// Alive reports a node's state according to gossip membership.
	Alive placement.Alive

	// Bootstrap lists the servers that together create the placement table, including
	// this one. The list must be the same on each of them. If it is empty, the server
	// joins an existing table.
	Bootstrap []string
	// MayBootstrap, if set, is polled before this server acts on Bootstrap. It returns an
	// error while the server cannot rule out that a placement table exists; see
	// ErrDiscovering.
	MayBootstrap func() error
	// Expect replaces Bootstrap if it is not 0. It is the number of servers, 1, 3 or 5, with
	// which to create the placement table once all Candidates agree on them.
	Expect int
	// Candidates is required with Expect. It returns the names of all other running servers, or
	// an error as MayBootstrap does, also while the list may be incomplete.
	Candidates func() ([]string, error)
	// Fleet, if not nil, makes the server recover a Raft group by itself once a majority of its voters is
	// proven to be gone; see docs/design/healing.md. Dir must not outlast the process then.
	Fleet Fleet
	// Newcomer means that the node is about to join a cluster for the first time. The
	// node may already have a placement table of its own. When two tables meet, the
	// older or the restored one takes precedence. Newcomer therefore resets the times
	// that Host.Catalog and Host.LastRestore report, so that the cluster's table wins.
	Newcomer bool
	// Changed, if set, is called when the result of Catalog or LastRestore changes.
	// It must not block.
	Changed func()
	// SystemVoters is the desired number of voters in the system group, if this server
	// takes part in creating it. Default: the number of bootstrap servers.
	SystemVoters int
	// LogStore selects the implementation of the Raft log store.
	LogStore logstore.Kind
	// Policy determines when voters are replaced.
	Policy placement.Policy
	// CompareEvery is how often this server compares the replicas of the keyspaces that
	// it leads. Default 1 hour.
	CompareEvery time.Duration
	// Publish distributes a committed entry to all nodes. The placement leader calls it
	// for each change, and periodically for all entries. It must not block for long.
	Publish func(Entry)
	// Removed, if set, is called before the server deletes its replica of a removed keyspace, with the
	// keyspace's ID (NAME#GENERATION) and a function that returns its last state, and the last revision of
	// that state that is known to be committed. It may block. After a crash, it may be called again.
	Removed func(id string, last func() (*machine.View, machine.Revision, error))
	// Failed is called at most once, after a fatal error such as a failure of the log
	// store.
	Failed func(error)
	// Stopping reports whether the node is shutting down, for health checks
	// (Host.Survey). Optional.
	Stopping func() bool
	// DiskFull reports whether the disk is full or nearly so, for health checks. Optional.
	DiskFull func() bool
	// Now reads the wall clock that timestamps commands. Default: time.Now.
	Now func() time.Time
	// HistoryRetention limits the age of each keyspace's history; see replica.Config.
	HistoryRetention time.Duration
	// Fsync flushes a file of the Raft journal to disk; see logstore.Options.
	Fsync  func(*os.File) error
	Logger *slog.Logger
}

// A Host runs the replicas of one server. It is safe for concurrent use.
type Host struct {
	cfg         Config
	log         *slog.Logger
	identity    *identity
	engine      logstore.Engine
	mux         *streams.Mux
	rpc         *streams.Layer // carries the RPC connections of the client and server fields
	client      *calls.Client
	server      *calls.Server
	beats       *heartbeat.Coalescer
	rafts       *raftnet.Net
	contacts    contacts
	lostCommits lostCommits
	healer      *healer // nil without Config.Fleet

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc
	work   sync.WaitGroup

	kick chan struct{} // wakes reconcileLoop; capacity 1
	// lifecycle is held while replicas are opened, closed or recovered. It also
	// protects reporting and removals.
	lifecycle iomutex.Mutex
	reporting map[string]bool // replicas whose recovery is being reported to the placement table, by store name
	removals  removals
	boot      bootstrapState
	leave     atomic.Int32 // leaveNone, leaveStarted or leaveAborted
	failOnce  sync.Once
	memory    uint64 // bytes available to this process

	mu      sync.Mutex // protects the fields below
	entries map[string]Entry
	running map[string]*localGroup      // by group ID
	groups  map[string]string           // group ID of each entry that is not removed, because every call needs it
	serving map[string]*replica.Replica // keyspace replicas, by group ID (placement.Keyspace.Group)
	stopped map[string]bool             // groups whose replica has halted and must not be reopened
	damaged map[string]error            // by group ID: why a halted replica could not be opened
	failed  bool                        // the last pass of reconcileLoop had an error
	changed chan struct{}               // closed and replaced when entries, running or failed change
	closed  bool
	// comparisons holds the latest comparison that this server coordinated, by
	// keyspace.
	comparisons map[string]Comparison
}

// callsLayer is the name of the stream layer that carries RPCs to hosts and replicas.
// No group has this name.
const callsLayer = "_calls"

// Open starts a host and reopens its existing replicas in the background. The caller
// must call Close.
func Open(c Config) (_ *Host, err error) {
	if c.Name == "" || c.Dir == "" || c.Listener == nil || c.Dial == nil || c.Alive == nil {
		return nil, errors.New("host: Config.Name, Dir, Listener, Dial and Alive are required")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.CompareEvery == 0 {
		c.CompareEvery = defaultCompareEvery
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("create the directory for strong keyspaces: %w", err)
	}
	h := &Host{
		cfg: c, log: c.Logger, kick: make(chan struct{}, 1), memory: availableMemory(),
		entries: make(map[string]Entry), groups: make(map[string]string),
		running: make(map[string]*localGroup), serving: make(map[string]*replica.Replica), stopped: make(map[string]bool), reporting: make(map[string]bool), changed: make(chan struct{}),
		comparisons: make(map[string]Comparison),
		damaged:     make(map[string]error),
		removals:    removals{asking: make(map[string]bool), confirmed: make(map[string]uint64)},
	}
	if err := h.openState(); err != nil {
		return nil, err
	}
	h.resetJoinTime()
	h.mux = streams.New(c.Listener, func(ctx context.Context, addr string) (net.Conn, error) { return c.Dial(ctx, placement.NodeOf(addr)) })
	if h.rpc, err = h.mux.Layer(callsLayer); err != nil {
		return nil, errors.Join(err, h.engine.Close())
	}
	opts := &calls.Options{ClusterID: func() string { return h.identity.get().Cluster }, DialTimeout: cmp.Or(c.DialTimeout, dialTimeout), Logger: c.Logger}
	h.client = calls.NewClient(func(ctx context.Context, node string) (net.Conn, error) { return h.rpc.Dial(ctx, callsLayer, node) }, opts)
	h.server = calls.NewServer(h, opts)
	h.beats = heartbeat.New(h.sendHeartbeats)
	if h.rafts, err = raftnet.Open(h.mux, opts); err != nil {
		return nil, errors.Join(err, h.rpc.Close(), h.engine.Close())
	}
	// Load the entries that this server has already acted on before starting the
	// goroutines below, so that an older entry from another source cannot override
	// them.
	file := h.identity.get()
	for _, e := range file.Entries {
		h.setEntry(e)
	}
	if file.System != nil {
		h.storeEntry(System, *file.System)
	}
	h.triggerReconcile()
	h.ctx, h.cancel = context.WithCancel(context.Background())
	if c.Fleet != nil {
		h.healer = &healer{h: h}
		h.work.Go(h.healer.run)
	}
	h.work.Go(func() {
		if err := h.mux.Run(h.ctx); err != nil && h.ctx.Err() == nil {
			h.fail(fmt.Errorf("accept streams from other servers: %w", err))
		}
	})
	h.work.Go(func() { h.server.Run(h.ctx, h.rpc.Accept) })
	h.work.Go(h.reconcileLoop)
	h.work.Go(h.join)
	h.work.Go(h.controlLoop)
	h.work.Go(h.watchLeaders)
	h.work.Go(h.compareLoop)
	return h, nil
}

// Close closes all replicas, letting each transfer its leadership, and then stops the
// host. It is safe to call more than once.
func (h *Host) Close(ctx context.Context) error {
	h.lifecycle.Lock() // once closed is set under this lock, no replica is opened
	h.mu.Lock()
	first := !h.closed
	h.closed = true
	h.mu.Unlock()
	h.lifecycle.Unlock()
	if !first {
		h.work.Wait()
		return nil
	}
	// Close the replicas first, while they can still send RPCs.
	err := h.closeReplicas(ctx)
	h.cancel()
	h.beats.Close()
	err = errors.Join(err, h.rafts.Close(), h.client.Close(), h.rpc.Close())
	h.work.Wait()
	return errors.Join(err, h.engine.Close())
}

// fail reports a fatal error, at most once. All replicas share the log store, so they
// fail together.
func (h *Host) fail(err error) {
	h.failOnce.Do(func() {
		h.log.Error("fatal error in the strong keyspaces of this node", "err", err)
		if h.cfg.Failed != nil {
			h.cfg.Failed(err)
		}
	})
}

// triggerReconcile makes reconcileLoop process all entries again. It does not block.
func (h *Host) triggerReconcile() { wait.Notify(h.kick) }

// Learn records a committed placement entry from any source, such as the local replica
// of the placement table, gossip or an RPC. It ignores an entry that is not newer than
// the known one, or that belongs to another cluster.
func (h *Host) Learn(e Entry) {
	if own := h.identity.get().Cluster; own != "" && own != e.Cluster {
		h.log.Warn("ignoring a placement entry from another cluster: a node announced a strong keyspace whose placement table is not that of this server", "keyspace", e.Keyspace.Name, "placement_table", e.Cluster)
		return
	}
	if e.Keyspace.Name == System && !h.matchesPromise(e) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if old, ok := h.entries[e.Keyspace.Name]; ok && !e.After(old) {
		return
	}
	h.setEntry(e)
	h.notifyChanged()
	h.triggerReconcile()
}

// setEntry caches e. The caller must hold h.mu.
//
// A Raft group that several keyspaces share has an entry of its own, which lists the
// members. If e describes such a group, setEntry copies the members to the entries of
// its keyspaces. If e describes one of those keyspaces, setEntry copies the members
// into e.
func (h *Host) setEntry(e Entry) {
	k := &e.Keyspace
	if log, ok := h.entries[k.Log]; ok && k.Log != "" && log.Revision >= e.LogRevision {
		e = e.withLog(log)
	}
	h.storeEntry(k.Name, e)
	if !k.Shared {
		return
	}
	for name, other := range h.entries {
		if other.Keyspace.Log == k.Name && other.LogRevision < e.Revision {
			h.storeEntry(name, other.withLog(e))
		}
	}
}

// storeEntry updates h.entries and h.groups. The caller must hold h.mu.
func (h *Host) storeEntry(name string, e Entry) {
	if h.entries[name] = e; e.Keyspace.Removed {
		delete(h.groups, name)
	} else {
		h.groups[name] = e.Keyspace.Group()
	}
}

// notifyChanged wakes the goroutines that wait in await. The caller must hold h.mu.
func (h *Host) notifyChanged() {
	close(h.changed)
	h.changed = make(chan struct{})
}

// Entry returns the newest placement entry that this server knows for a keyspace.
func (h *Host) Entry(name string) (Entry, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e, ok := h.entries[name]
	return e, ok
}

// Replica returns this server's replica of a keyspace, if one is running.
func (h *Host) Replica(name string) (*replica.Replica, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r, ok := h.serving[h.groups[name]]
	return r, ok
}

// AwaitOpen waits until this server has opened its replica of a keyspace, which takes a
// moment after a restart. It does not wait if the server is not supposed to have a
// replica, if a replica could not be opened, or if the host is closing.
func (h *Host) AwaitOpen(ctx context.Context, name string) {
	self := h.identity.server(h.cfg.Zone)
	_ = h.await(ctx, func() bool {
		k := h.entries[name].Keyspace
		none := h.closed || h.failed || h.stopped[k.Group()] || h.stopped[k.LogGroup] || k.Duty(self) == placement.Absent
		return none || h.serving[k.Group()] != nil
	})
}

// await blocks until the function ok returns true. It calls the function with h.mu
// held, once immediately and again after each change.
func (h *Host) await(ctx context.Context, ok func() bool) error {
	for {
		h.mu.Lock()
		done, changed := ok(), h.changed
		h.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-h.ctx.Done():
			return errClosed
		}
	}
}

var errClosed = errors.New("this server has shut down its strong keyspaces")

// groupDir returns the snapshot directory of a replica. The argument store is the
// replica's name on disk, which contains no slash.
func (h *Host) groupDir(store string) string { return filepath.Join(h.cfg.Dir, groupsDir, store) }

const (
	// closeTimeout limits the time to close a replica that this server no longer needs.
	closeTimeout = 5 * time.Second
	// dialTimeout is the default of Config.DialTimeout.
	dialTimeout = 2 * time.Second
)

// sleep waits for d. It returns an error early if ctx is done or the host is closed.
func (h *Host) sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-h.ctx.Done():
		return errClosed
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
