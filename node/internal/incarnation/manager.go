package incarnation

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
)

// Config holds the settings of a [Manager].
type Config struct {
	Name string // this node's name
	// DataDir is the data directory, or "" if the node persists nothing.
	DataDir string
	// DataDirName is the node name to record in the data directory. It differs from
	// Name only when a temporary node is running on another node's data directory.
	DataDirName string
	// RenewAfter is the age at which the node replaces its incarnation.
	RenewAfter time.Duration

	Owners *keyspace.Owners // the states of all known incarnations, shared with the replicas
	Drops  *report.Drops
	Logger *slog.Logger
	// Now reads the node's wall clock.
	Now func() time.Time
	// Draining reports whether the node is leaving or stopping.
	Draining func() bool
}

// Deps holds the components that a [Manager] acts on.
type Deps struct {
	Env       *keyspace.Env
	Replicas  *replicas.Set
	Directory *peers.Directory
	Links     *peers.Table
	Mesh      *mesh.Mesh
}

// A Manager tracks the incarnations of all nodes, and renews that of its own node. It is
// safe for concurrent use.
type Manager struct {
	cfg  Config
	deps Deps
	log  *slog.Logger

	// Each of these channels signals one event, and has capacity 1.
	lost     chan struct{} // a replica can no longer write under this node's incarnation
	diskFull chan struct{} // the incarnation file could not be written
	closed   chan struct{} // pendingClosed may have grown
	recheck  chan struct{} // incarnations were closed, so WatchMembers should retry its deferred events

	observing atomic.Bool // a membership event is being applied

	mu            sync.Mutex // protects pendingClosed
	pendingClosed []crdt.Inc // ended incarnations that one local replica has learned of, and the others have not
}

// New returns a manager. It must be created before the replicas, because replicas call
// the manager's Note methods as soon as they are opened. All other methods require
// [Manager.Attach].
func New(cfg Config) *Manager {
	return &Manager{
		cfg: cfg, log: cfg.Logger,
		lost: make(chan struct{}, 1), diskFull: make(chan struct{}, 1), closed: make(chan struct{}, 1), recheck: make(chan struct{}, 1),
	}
}

// Attach connects the manager to the other components. It must be called once, before any
// goroutine uses the manager.
func (m *Manager) Attach(deps Deps) { m.deps = deps }
