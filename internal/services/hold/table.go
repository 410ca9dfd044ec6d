// Package hold keeps entries in existence on behalf of a process: service instances, and
// keys. It is the node's side of client.Hold. The API server ties each hold to a
// connection, and an embedded node ties it to its own lifetime.
package hold

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/services"
)

// releaseTimeout limits the removal of a key, which needs a quorum in a strong keyspace.
const releaseTimeout = 2 * time.Second

// warningInterval limits the warnings about rejected holds, whose clients retry every second.
const warningInterval = time.Minute

// Config holds the dependencies of a Table. All fields are required.
type Config struct {
	Node     string // the name of this node
	Services *services.Catalog
	Cluster  client.Cluster
	IsStrong func(ctx context.Context, keyspace string) bool
	// Replicates reports whether the node is configured to replicate an eventual keyspace.
	Replicates func(keyspace string) bool
	Logger     *slog.Logger
	Quiet      bool // see node.Config.QuietHolds
}

// A Table has the open holds of a node. It is safe for concurrent use.
type Table struct {
	cfg Config

	mu     sync.Mutex     // protects the fields below
	holds  map[*Hold]bool // nil after Close
	warned time.Time      // when warnIfFull last logged
}

// NewTable returns an empty table. The caller must Close it.
func NewTable(cfg Config) *Table { return &Table{cfg: cfg, holds: make(map[*Hold]bool)} }

// Quiet reports whether an idle HTTP hold gets spaces instead of heartbeat lines.
func (t *Table) Quiet() bool { return t.cfg.Quiet }

// Open creates an entry. The caller checks the permission to write it.
func (t *Table) Open(ctx context.Context, e client.HoldEntry) (*Hold, error) {
	h := &Hold{table: t, done: make(chan struct{})}
	switch isKey := e.Keyspace != "" || e.Key != "" || len(e.Value) > 0; {
	case isKey == (e.Service != nil):
		return nil, fmt.Errorf("%w: a hold needs either a service, or a keyspace and a key", client.ErrBadRequest)
	case isKey:
		k, err := holdKey(ctx, &t.cfg, e)
		if err != nil {
			t.warnIfFull(e.Keyspace, err)
			return nil, err
		}
		h.stop, h.remove = k.stop, k.remove
	default:
		release, err := t.cfg.Services.Hold(*e.Service)
		if err != nil {
			return nil, err
		}
		h.stop, h.remove = func() {}, func(context.Context) error { release(); return nil }
	}
	t.mu.Lock()
	closed := t.holds == nil
	if !closed {
		t.holds[h] = true
	}
	t.mu.Unlock()
	if closed {
		h.Close()
		return nil, client.ErrDraining
	}
	return h, nil
}

// warnIfFull logs that a hold was rejected for lack of disk space or memory.
func (t *Table) warnIfFull(keyspace string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if errors.Is(err, client.ErrFull) && time.Since(t.warned) >= warningInterval {
		t.warned = time.Now()
		t.cfg.Logger.Warn("rejected a hold, so its key is missing", "keyspace", keyspace, "err", err)
	}
}

// Len returns the number of open holds.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.holds)
}

// Close removes the entries of all open holds, and rejects new ones.
func (t *Table) Close(ctx context.Context) {
	t.mu.Lock()
	all := slices.Collect(maps.Keys(t.holds))
	t.holds = nil
	t.mu.Unlock()
	for _, h := range all {
		h.end(ctx, client.ErrDraining, true)
	}
}

// A Hold is one entry of a Table. It implements client.Hold.
type Hold struct {
	table  *Table
	stop   func() // stops maintaining the entry
	remove func(context.Context) error

	done chan struct{}
	// These fields are set before done is closed.
	err, removeErr error
	ending         bool // protected by table.mu
}

// Close implements client.Hold.
func (h *Hold) Close() error { return h.end(context.Background(), client.ErrClosed, true) }

// Abandon ends the hold without removing its entry. A node that shuts down uses it for the
// holds of its clients, whose processes keep running and will hold their entries again.
func (h *Hold) Abandon() { h.end(context.Background(), client.ErrDraining, false) }

func (h *Hold) end(ctx context.Context, cause error, remove bool) error {
	h.table.mu.Lock()
	first := !h.ending
	h.ending = true
	h.table.mu.Unlock()
	if first {
		h.stop()
		if remove {
			ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
			defer cancel()
			h.removeErr = h.remove(ctx)
		}
		h.table.mu.Lock()
		delete(h.table.holds, h)
		h.table.mu.Unlock()
		h.err = cause
		close(h.done)
	}
	<-h.done
	return h.removeErr
}

// Done implements client.Hold.
func (h *Hold) Done() <-chan struct{} { return h.done }

// Err implements client.Hold.
func (h *Hold) Err() error {
	if !wait.Closed(h.done) {
		return nil
	}
	return h.err
}
