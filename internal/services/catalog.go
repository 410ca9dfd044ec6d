package services

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// restartGrace is how long the held and transient services of the node's previous run
	// stay published, so that their clients can register them again without a gap.
	restartGrace = 5 * time.Second
	// syncPoll is how often the catalog checks whether an initial sync is complete.
	syncPoll = 50 * time.Millisecond
	// retryInterval is how often the catalog does other pending work. It also limits the
	// rate of repairs, in case two processes claim the same keys.
	retryInterval = time.Second
)

// errNotSynced is the answer to a query before the initial sync. An empty list would make
// load balancers drop their targets.
var errNotSynced = fmt.Errorf("%w: this node has not received the service catalog from its cluster yet", client.ErrJoining)

// A Replica is the node's replica of client.ServicesKeyspace.
type Replica struct {
	client.Keyspace
	// Synced reports whether the replica has the data that the node can get from its peers.
	Synced func() bool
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
	// ReplicasChanged returns a channel that is closed when the result of Open may have changed.
	ReplicasChanged() <-chan struct{}
	// Holders returns the sorted names of the live nodes that have a replica.
	Holders() []string
	// Membership returns the members. The node calls [Catalog.MembersChanged] when they change.
	Membership() Membership
	// Forgotten reports whether a node that is not a member is known to have left or to
	// have been reaped.
	Forgotten(node string) bool
}

// Config holds the dependencies of a Catalog. All fields but Dir are required.
type Config struct {
	Self    Member
	Dir     string // for the definitions; if empty, they are lost when the node stops
	Cluster Cluster
	// CheckCapacity returns an error while the node is too full for new registrations.
	CheckCapacity func() error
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

	active         atomic.Bool   // a query has arrived, so the view must be kept up to date
	membersChanged atomic.Bool   // the membership has changed since the worker read it
	wake           chan struct{} // tells the worker that it has work; capacity 1
	stopped        chan struct{} // closed by Close
	stop           sync.Once

	attachMu iomutex.Mutex // serializes changes to replica
	replica  atomic.Pointer[Replica]
}

// New loads the node's services from disk and starts their checks. The caller must call
// Run once the node can write to its keyspaces, and must Close the catalog.
func New(cfg Config) (*Catalog, error) {
	c := &Catalog{cfg: cfg, metrics: newMetrics(), wake: make(chan struct{}, 1), stopped: make(chan struct{})}
	c.view = newView(cfg.Self.Name, c.metrics)
	r := &registry{
		node: cfg.Self.Name, store: store{cfg.Dir}, dial: cfg.Dial, log: cfg.Logger, metrics: c.metrics,
		entries: make(map[string]*entry), checks: make(map[string]*check),
		publisher: publisher{
			address: cfg.Self.Address, graceEnds: time.Now().Add(restartGrace), stale: make(map[string]bool),
			written: func(key string) { c.view.refresh(c.replica.Load(), key) },
			failed:  func() { wait.Notify(c.wake) },
		},
	}
	c.registry = r
	stored, err := r.store.load()
	if err == nil {
		_, err = c.attach(IfPresent)
	}
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	for _, d := range stored {
		if err = r.admit(d); err != nil {
			err = fmt.Errorf("load the registered service in %s: %w", r.store.path(d.Service.ID), err)
			break
		}
		r.install(d.Service.ID, d)
	}
	r.mu.Unlock()
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close stops the health checks and ends the blocking queries. The node's services stay in
// the catalog, and become critical when the node counts as failed. The error is always nil.
func (c *Catalog) Close() error {
	c.stop.Do(func() { close(c.stopped) })
	c.registry.close()
	return nil
}

// MembersChanged tells the catalog to read the membership again. It does not block.
func (c *Catalog) MembersChanged() {
	c.membersChanged.Store(true)
	wait.Notify(c.wake)
}

// activate makes the catalog build its view.
func (c *Catalog) activate() {
	if !c.active.Load() && !c.active.Swap(true) {
		wait.Notify(c.wake)
	}
}

// attach opens the replica for the given purpose, and hands a new one to the registry.
func (c *Catalog) attach(p Purpose) (*Replica, error) {
	c.attachMu.Lock()
	defer c.attachMu.Unlock()
	replica, err := c.cfg.Cluster.Open(p)
	if replica != nil && c.replica.Swap(replica) != replica {
		c.registry.attach(replica)
		wait.Notify(c.wake)
	}
	return replica, err
}

// Run keeps the node's keys and its view up to date until ctx is done or the catalog is closed.
func (c *Catalog) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w := worker{Catalog: c, started: time.Now()}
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
			c.view.refresh(replica, ev.Entry.Key)
			if ownerOf(ev.Entry.Key) == c.cfg.Self.Name {
				c.registry.verify(ev.Entry.Key)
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
