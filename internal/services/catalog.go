package services

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
)

// retryInterval is how often the catalog does pending work. It also limits the rate of
// repairs, in case two processes claim the same keys.
const retryInterval = time.Second

// A Replica is the node's replica of client.ServicesKeyspace.
type Replica struct {
	client.Keyspace
	// State returns what the replica knows. It is CutOff only if the replica has data to serve.
	State func() knowledge.State
}

// A Purpose selects what [Cluster.Open] does if the node has no replica.
type Purpose uint8

const (
	IfPresent  Purpose = iota // do nothing
	ForReading                // start to replicate the keyspace, if it exists
	ForWriting                // start to replicate the keyspace, and create it if necessary
)

// Cluster is what a Catalog needs from its node. It must be safe for concurrent use.
type Cluster interface {
	// Open returns the replica, or nil if there is none. The pointer stays the same until
	// the replica is replaced. With ForReading, nil means that the keyspace does not exist.
	// The error matches client.ErrJoining if the node cannot tell yet whether it does.
	Open(Purpose) (*Replica, error)
	// ReplicasChanged returns a channel that is closed when the result of Open or a state may
	// have changed.
	ReplicasChanged() <-chan struct{}
	// Holders returns the sorted names of the live nodes that have a replica.
	Holders() []string
	// MemberList returns what the node knows of its cluster's members and keyspaces. It is
	// Synced only while the failure of a member cannot be due to this node's own isolation.
	MemberList() knowledge.State
	// Members returns all members, including those that failed before the node started. The
	// node calls [Catalog.MemberChanged] when one changes.
	Members() []Member
	// Address returns the node's own address, which can change.
	Address() string
	// Forgotten reports whether a node that is not a member is known to have left or to
	// have been reaped.
	Forgotten(node string) bool
}

// Config holds the dependencies of a Catalog. All fields but Meta and Dir are required. MarkDisk is
// used only with Dir.
type Config struct {
	Self    Member
	Meta    map[string]string // of the node, at its start; must pass CheckNodeMeta
	Dir     string            // for the definitions; if empty, they are lost when the node stops
	Cluster Cluster
	// Bridged is true if the node's [Bridge] will be used. Until its first call of Publish, the node then keeps
	// the bridged checks of its previous run, so that a drained host stays drained.
	Bridged bool
	// Level returns the protocol level whose formats the node may store.
	Level func() int
	// CheckMemory returns an error while the node has no memory for clients' registrations, and
	// CheckDisk while it has no space to store one.
	CheckMemory, CheckDisk func() error
	// MarkDisk returns a function that waits until the node's writes to its replicas from before
	// the call of MarkDisk are on disk. That function fails if the disk is full, or when ctx is done.
	MarkDisk func() (await func(ctx context.Context) error)
	// Dial opens the TCP connections of health checks.
	Dial   func(ctx context.Context, addr string) (net.Conn, error)
	Logger *slog.Logger
}

// A Catalog is the service catalog of one node. It is safe for concurrent use.
type Catalog struct {
	cfg      Config
	metrics  *metrics
	registry *registry
	view     *view
	damaged  []string // the paths of the definitions that New has skipped

	active     atomic.Bool   // a query has arrived, so the view must be kept up to date
	everSynced atomic.Bool   // State has been Synced
	wake       chan struct{} // tells the worker that it has work; capacity 1
	stopped    chan struct{} // closed by Close
	stop       sync.Once

	offered atomic.Pointer[offer] // of the running call of Offer, or nil

	heldMarks map[string]bool // the marks of held services that are on disk; owned by prepareNextRun

	changedMu sync.Mutex        // protects changed
	changed   map[string]Member // the members that changed since the worker last took them

	attachMu iomutex.Mutex // serializes changes to replica
	replica  atomic.Pointer[Replica]
}

// New loads the node's services from disk and starts their checks. The caller must call
// Run once the node can write to its keyspaces, and must Close the catalog.
func New(cfg Config) (*Catalog, error) {
	c := &Catalog{cfg: cfg, metrics: newMetrics(), wake: make(chan struct{}, 1), stopped: make(chan struct{})}
	c.view = newView(cfg.Self.Name, c.metrics)
	r := &registry{
		node: cfg.Self.Name, store: store{cfg.Dir}, dial: cfg.Dial, level: cfg.Level,
		log: cfg.Logger, metrics: c.metrics, unsaved: make(chan struct{}, 1),
		entries: make(map[string]*entry), checks: make(map[string]*check), declared: make(map[string]*definition),
		lagging: make(map[string]postponed), bridgeState: bridgeState{shadowed: make(map[string]BridgedService), bridgeProblems: make(map[string]problem.Problem)},
		publisher: publisher{
			heartbeatDue: make(chan struct{}, 1), starting: true,
			address: cfg.Self.Address, inc: cfg.Self.Inc, stale: make(map[string]bool), clock: &c.view.clock,
			written: func(key string) { c.view.refresh(c.replica.Load(), key) },
			failed:  func() { wait.Notify(c.wake) },
		},
	}
	r.meta.Store(new(maps.Clone(cfg.Meta)))
	c.registry = r
	if err := c.restore(time.Now()); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// restore loads what the node's previous run left on disk.
func (c *Catalog) restore(now time.Time) error {
	r := c.registry
	stored, err := r.store.load()
	if err != nil {
		return err
	}
	c.damaged = stored.damaged
	c.heldMarks = make(map[string]bool)
	for name := range stored.marks {
		if filepath.Ext(name) == heldExt {
			c.heldMarks[name] = true
		}
	}
	replica, err := c.attach(IfPresent)
	if err != nil {
		return err
	}
	for _, name := range stored.down {
		c.view.liveness.down[name] = true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.previousRun = previousRun{
		downtime:  downtimeOf(now, stored.heartbeat, stored.hasHeartbeat, replica != nil),
		graceEnds: now.Add(restartGrace), deleted: make(map[string]*record), additions: stored.additions, marks: stored.marks,
		noHeartbeat: !stored.hasHeartbeat && replica != nil, revoked: stored.hasHeartbeat && stored.heartbeat.IsZero(),
	}
	r.unconfirmed = r.revoked
	for _, d := range stored.marked {
		r.lagging[d.Service.ID] = postponed{onDisk: &d, marked: true}
	}
	r.keepsRecords = r.downtime < shortRestart
	if c.cfg.Dir == "" {
		// Without a disk, every restart may have been short. The node leaves its records to
		// peers that did not see it fail, but does not vouch for them itself.
		r.keepsRecords, c.view.liveness.returned[r.node] = true, now.Add(reconfirmTimeout)
	}
	r.inheritBridgedChecks(c.cfg.Bridged)
	for _, d := range stored.definitions {
		if err := r.admit(d); err != nil {
			return fmt.Errorf("load the registered service in %s: %w", r.store.path(d), err)
		}
		r.install(d.Service.ID, d)
	}
	return nil
}

// Warnings returns a problem for each stored definition that is still damaged, one for
// maintenance that is not on disk, and those of the bridge.
func (c *Catalog) Warnings() (all []problem.Problem) {
	all = append(c.registry.laggingWarnings(), c.registry.bridgeWarnings()...)
	for _, path := range c.damaged {
		if _, err := c.registry.store.read(path); errors.Is(err, errDamaged) {
			all = append(all, problem.Problem{
				Code:    problem.ServiceDamaged,
				Subject: path,
				Cause:   fmt.Sprintf("this node has started without a registered service: %s: %v", path, err),
				Fix:     "see which service 'meshkv service ls' lacks, and register it again; if it is no longer needed, delete that file",
			})
		}
	}
	return all
}

// Close stops the health checks and ends the blocking queries. The node's services stay in
// the catalog, and become critical when the node counts as failed. The error is always nil.
func (c *Catalog) Close() error {
	c.stop.Do(func() { close(c.stopped) })
	c.registry.close()
	return nil
}

// MemberChanged tells the catalog the new state of a member. It does not block.
func (c *Catalog) MemberChanged(m Member) {
	c.changedMu.Lock()
	if c.changed == nil {
		c.changed = make(map[string]Member)
	}
	c.changed[m.Name] = m
	c.changedMu.Unlock()
	wait.Notify(c.wake)
}

func (c *Catalog) takeChangedMembers() []Member {
	c.changedMu.Lock()
	defer c.changedMu.Unlock()
	changed := slices.Collect(maps.Values(c.changed))
	c.changed = nil
	return changed
}

// activate makes the catalog build its view. It reports whether this is the first such call.
func (c *Catalog) activate() (first bool) {
	if first = !c.active.Load() && !c.active.Swap(true); first {
		wait.Notify(c.wake)
	}
	return first
}

// attach opens the replica for the given purpose, and hands a new one to the registry.
func (c *Catalog) attach(p Purpose) (*Replica, error) {
	c.attachMu.Lock()
	defer c.attachMu.Unlock()
	replica, err := c.cfg.Cluster.Open(p)
	if replica != nil && c.replica.Swap(replica) != replica {
		c.registry.attach(replica)
		wait.Notify(c.wake)
		wait.Notify(c.registry.unsaved) // the failed nodes are saved only once there is a replica
	}
	return replica, err
}

// Run keeps the node's keys and its view up to date until ctx is done or the catalog is closed.
func (c *Catalog) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if c.cfg.Dir != "" {
		wg.Go(func() { c.prepareNextRun(ctx) })
		wg.Go(func() { c.saveHeartbeats(ctx) })
	}
	w := worker{Catalog: c, startEnds: time.Now().Add(startTimeout)}
	var watched *Replica
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		replicasChanged := c.cfg.Cluster.ReplicasChanged()
		timer.Stop()
		if delay := w.step(time.Now()); delay > 0 {
			timer.Reset(delay)
		}
		if replica := c.replica.Load(); replica != watched {
			watched = replica
			wg.Go(func() { c.watch(ctx, replica) })
		}
		select {
		case <-ctx.Done():
			return
		case <-c.stopped:
			return
		case <-c.wake:
		case <-replicasChanged:
		case <-timer.C:
		}
	}
}

// watch passes the changes of a replica to the registry and the view. It returns when ctx
// is done, or when the replica is closed or replaced.
func (c *Catalog) watch(ctx context.Context, replica *Replica) {
	w, err := replica.Watch(ctx, "", nil)
	if err != nil {
		return
	}
	defer w.Close()
	// A watch does not report the deletions from before it started or resynced, and the view
	// may have loaded the replica before that.
	for mayLackDeletions := true; ; {
		ev, err := w.Next(ctx)
		switch {
		case err != nil:
			return
		case ev.Type == client.EventPut || ev.Type == client.EventDelete:
			if !c.view.refresh(replica, ev.Entry.Key) { // otherwise the view has decoded the record
				c.view.clock.observeValue(ev.Entry.Value)
			}
			if ownerOf(ev.Entry.Key) == c.cfg.Self.Name {
				c.registry.verify(ev.Entry.Key)
			}
			if o := c.offered.Load(); o != nil {
				o.observe(&ev)
			}
		case ev.Type == client.EventResync:
			mayLackDeletions = true
		case ev.Type == client.EventSynced && mayLackDeletions:
			mayLackDeletions = false
			c.registry.attach(c.replica.Load())
			c.view.refreshAll(replica)
		}
	}
}
