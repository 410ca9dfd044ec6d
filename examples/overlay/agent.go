package overlay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A Kernel is the VXLAN device of one host.
type Kernel interface {
	// Tables reads the device's current forwarding and neighbor entries.
	Tables() (Tables, error)
	// Apply makes the changes in order. It continues after a change fails.
	Apply(Changes) error
}

// AgentConfig configures the agent of one host.
type AgentConfig struct {
	// Node is the record that the agent publishes for this host, after filling in
	// Subnet and Token from its lease. Node.Name must be unique.
	Node    Node
	Cluster client.Cluster // the meshkv node on this host
	Kernel  Kernel
	// Pool is the overlay's address range: an IPv4 prefix of /24 or larger. It must be
	// the same on every host.
	Pool netip.Prefix
	// Voters is the number of Raft voters for IPAMKeyspace: 1, 3 or 5. It must be the
	// same on every host.
	Voters int
	// TTL is the lease's time to live. A lease expires this long after its agent dies
	// or loses contact with a majority of the voters. Default 20s.
	TTL time.Duration
	// Reconcile is how often the agent rereads the kernel's tables and repairs them.
	// Default 2s.
	Reconcile time.Duration
	// Logger receives state changes. Default: discard.
	Logger *slog.Logger
}

// A Report is a snapshot of an Agent's state and counters.
type Report struct {
	Lease      Claim     `json:"lease"`      // current lease; zero if the host has none
	Leases     uint64    `json:"leases"`     // number of leases acquired so far
	Dropped    uint64    `json:"dropped"`    // local endpoints whose address another host took over
	Synced     bool      `json:"synced"`     // the initial snapshots of all keyspaces are complete
	Nodes      int       `json:"nodes"`      // visible hosts, including this one
	Endpoints  int       `json:"endpoints"`  // visible containers
	Forwards   int       `json:"forwards"`   // desired forwarding entries
	Neighbors  int       `json:"neighbours"` // desired neighbor entries
	Refused    Refused   `json:"refused"`
	Ignored    int       `json:"ignored"`    // records that could not be decoded
	Programmed uint64    `json:"programmed"` // kernel changes made in response to watch events
	Repaired   uint64    `json:"repaired"`   // kernel changes made by periodic reconciliation
	Failed     uint64    `json:"failed"`     // failed attempts to read or program the kernel
	Rewatched  uint64    `json:"rewatched"`  // watches reopened after an error
	Reconciled time.Time `json:"reconciled"` // when the kernel was last reconciled
}

// An Agent runs on one host. It leases a /24, announces the host's containers, and
// keeps the kernel's VXLAN tables in sync with the store. Its methods are safe for
// concurrent use.
type Agent struct {
	cfg      AgentConfig
	log      *slog.Logger
	requests chan func(*announcer)
	done     chan struct{} // closed when Run returns

	mu     sync.Mutex // protects the fields below
	report Report
	claims Claims
	fences Fences
}

// NewAgent returns an idle Agent. Call Run exactly once to start it.
func NewAgent(cfg AgentConfig) *Agent {
	if cfg.Reconcile <= 0 {
		cfg.Reconcile = 2 * time.Second
	}
	if cfg.TTL <= 0 {
		cfg.TTL = 20 * time.Second
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Agent{
		cfg: cfg, log: cfg.Logger.With("host", cfg.Node.Name), requests: make(chan func(*announcer)), done: make(chan struct{}),
		claims: Claims{}, fences: Fences{},
	}
}

// Report returns the agent's current state.
func (a *Agent) Report() Report {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.report
}

// Claims returns the address claims that the agent currently sees, in no particular
// order.
func (a *Agent) Claims() []Claim {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Collect(maps.Values(a.claims))
}

// Run leases a subnet, announces the local endpoints and programs the kernel until ctx
// is done. It then releases the lease. It does not delete its records, because they are
// ephemeral and disappear with the meshkv node.
func (a *Agent) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer close(a.done)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel(nil)

	events := make(chan watchEvent, 256) // when full, the watches block, and meshkv buffers or resyncs what they miss
	var spaces [2]client.Keyspace
	for i, name := range [...]string{NodesKeyspace, EndpointsKeyspace} {
		ks, err := a.cfg.Cluster.Keyspace(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace: %w", err)
		}
		spaces[i] = ks
		wg.Go(func() { a.follow(ctx, ks, events) })
	}
	wg.Go(func() {
		strong, err := a.openIPAM(ctx)
		if err != nil {
			cancel(err)
			return
		}
		wg.Go(func() { a.follow(ctx, strong, events) })
		h := announcer{
			agent: a, nodes: spaces[0], endpoints: spaces[1], local: map[string]localEndpoint{},
			ipam: IPAM{Strong: strong, Pool: a.cfg.Pool, Node: a.cfg.Node.Name, TTL: a.cfg.TTL},
		}
		h.run(ctx)
	})
	return a.program(ctx, events)
}

// openIPAM creates or opens the strong keyspace. It retries until enough servers are
// available or ctx is done.
func (a *Agent) openIPAM(ctx context.Context) (client.Strong, error) {
	var retry retryDelay
	for {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		err := a.cfg.Cluster.CreateKeyspace(attempt, client.KeyspaceSpec{Name: IPAMKeyspace, Mode: "strong", Voters: a.cfg.Voters})
		if errors.Is(err, client.ErrConflict) { // accept the voter count that an operator has set since
			err = a.cfg.Cluster.CreateKeyspace(attempt, client.KeyspaceSpec{Name: IPAMKeyspace, Mode: "strong"})
		}
		cancel()
		if err == nil {
			return a.cfg.Cluster.Strong(ctx, IPAMKeyspace)
		}
		a.log.Info("strong keyspace is not available yet", "err", err)
		if err := retry.sleep(ctx); err != nil {
			return nil, err
		}
	}
}

// A watchEvent is an event from the watch on one keyspace.
type watchEvent struct {
	keyspace string
	restart  bool // a full snapshot follows; event is empty
	event    client.Event
}

// follow watches ks and sends its events until ctx is done. After an error, it resumes
// the watch from the last cursor.
func (a *Agent) follow(ctx context.Context, ks client.Keyspace, events chan<- watchEvent) {
	var from client.Cursor
	var retry retryDelay
	for {
		before := from
		err := a.followOnce(ctx, ks, &from, events)
		if ctx.Err() != nil {
			return
		}
		if from != before {
			retry = 0 // the watch made progress, so reset the backoff
		}
		if errors.Is(err, client.ErrBadRequest) {
			from = "" // the cursor is no longer valid at this node, so start from a snapshot
		}
		a.log.Warn("watch failed", "keyspace", ks.Name(), "err", err)
		a.updateReport(func(r *Report) { r.Rewatched++ })
		if retry.sleep(ctx) != nil {
			return
		}
	}
}

// A retryDelay is the state of an exponential backoff from 50 ms to 2 s. The zero value
// is ready to use.
type retryDelay time.Duration

// sleep waits for the next delay. It returns an error only if ctx is done.
func (d *retryDelay) sleep(ctx context.Context) error {
	*d = backoff.Next(*d, retryDelay(50*time.Millisecond), retryDelay(2*time.Second))
	if wait.Sleep(ctx, time.Duration(*d)) != nil {
		return context.Cause(ctx)
	}
	return nil
}

func (a *Agent) followOnce(ctx context.Context, ks client.Keyspace, from *client.Cursor, events chan<- watchEvent) error {
	w, err := ks.Watch(ctx, "", &client.WatchOptions{From: *from})
	if err != nil {
		return err
	}
	defer w.Close()
	send := func(s watchEvent) error {
		s.keyspace = ks.Name()
		select {
		case events <- s:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if *from == "" {
		if err := send(watchEvent{restart: true}); err != nil {
			return err
		}
	}
	for {
		ev, err := w.Next(ctx)
		if err != nil {
			return err
		}
		if err := send(watchEvent{event: ev}); err != nil {
			return err
		}
		// Resuming from a cursor within a snapshot would skip the rest of the snapshot,
		// so save cursors only once the snapshot is complete.
		if ev.Type == client.EventResync {
			*from = ""
		} else if *from != "" || ev.Type == client.EventSynced {
			*from = ev.Cursor
		}
	}
}

// anyView has the methods of View that do not depend on the record type.
type anyView interface {
	Restart()
	Apply(client.Event) bool
	Synced() bool
	Ignored() int
}

// program is the agent's main loop. It applies watch events to the views, which it
// owns, programs the resulting changes into the kernel, and periodically repairs the
// kernel.
func (a *Agent) program(ctx context.Context, events <-chan watchEvent) error {
	nodes, endpoints, claims := NewView(DecodeNode), NewView(DecodeEndpoint), NewView(DecodeClaim)
	views := map[string]anyView{NodesKeyspace: nodes, EndpointsKeyspace: endpoints, IPAMKeyspace: claims}
	var have *Tables // cached contents of the kernel's tables; nil if unknown

	apply := func(s watchEvent) bool {
		v := views[s.keyspace]
		if s.restart {
			v.Restart()
			return false
		}
		return v.Apply(s.event) || s.event.Type == client.EventSynced
	}

	tick := time.NewTicker(a.cfg.Reconcile)
	defer tick.Stop()
	for {
		changed, reread := false, false
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
			reread = true
		case s := <-events:
			changed = apply(s)
			// Apply all queued events first, because each recomputation covers every
			// record.
			for range len(events) {
				changed = apply(<-events) || changed
			}
		}
		if !changed && !reread || !nodes.Synced() || !endpoints.Synced() || !claims.Synced() {
			continue
		}
		want, refused := a.decide(Records{nodes.Records(), endpoints.Records(), claims.Records()})
		first := have == nil
		if first || reread {
			t, err := a.cfg.Kernel.Tables()
			if err != nil {
				a.log.Error("cannot read kernel tables", "err", err)
				a.updateReport(func(r *Report) { r.Failed++ })
				continue
			}
			have = &t
		}
		diff := Diff(want, *have)
		var err error
		if diff.Len() > 0 {
			err = a.cfg.Kernel.Apply(diff)
			a.log.Info("kernel programmed", "set", len(diff.SetForward)+len(diff.SetNeighbor),
				"dropped", len(diff.DropForward)+len(diff.DropNeighbor), "repair", reread, "err", err)
		}
		have = &want
		if err != nil {
			have = nil // the kernel's state is now unknown, so reread it next time
		}
		a.updateReport(func(r *Report) {
			r.Synced, r.Nodes, r.Endpoints = true, len(nodes.visible), len(endpoints.visible)
			r.Forwards, r.Neighbors = len(want.Forwards), len(want.Neighbors)
			r.Refused, r.Ignored = refused, nodes.Ignored()+endpoints.Ignored()+claims.Ignored()
			if reread {
				r.Repaired += uint64(diff.Len())
				r.Reconciled = time.Now()
			} else {
				r.Programmed += uint64(diff.Len())
			}
			if err != nil {
				r.Failed++
			}
		})
	}
}

// decide updates the agent's claims and fences from r, and returns the desired kernel
// tables.
func (a *Agent) decide(r Records) (Tables, Refused) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.claims = NewClaims(r.Claims)
	for _, c := range r.Claims {
		if a.cfg.Pool.Contains(c.Prefix.Addr()) { // ignoring addresses outside the pool bounds the size of a.fences
			a.fences.Raise(c)
		}
	}
	return Desired(a.cfg.Node.Name, a.cfg.Node.VNI, r, a.fences)
}

func (a *Agent) updateReport(f func(*Report)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(&a.report)
}
