package incarnation

import (
	"log/slog"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
)

// Config holds the settings and dependencies of a [Manager].
type Config struct {
	Name string // this node's name
	// DataDir is the data directory, or "" if the node persists nothing.
	DataDir string
	// DataDirName is the node name to record in the data directory. It differs from
	// Name only when a temporary node is running on another node's data directory.
	DataDirName string
	// RenewAfter is the age at which the node replaces its incarnation.
	RenewAfter time.Duration

	Owners     *keyspace.Owners // the states of all known incarnations, shared with the replicas
	Notices    *Notices         // receives the callbacks of Env
	MemberSync *MemberSync
	Env        *keyspace.Env
	Replicas   *replicas.Set
	Directory  *peers.Directory
	Links      *peers.Table
	Mesh       *mesh.Mesh
	Logger     *slog.Logger
	// Now reads the node's wall clock.
	Now func() time.Time
	// Draining reports whether the node is leaving or stopping.
	Draining func() bool
}

// A Manager tracks the incarnations of all nodes, and renews that of its own node. It is
// safe for concurrent use.
type Manager struct {
	cfg      Config
	log      *slog.Logger
	previous crdt.Inc // of the node's previous run, or 0
	ended    endedIncs

	// Each of these channels signals one event, and has capacity 1.
	diskFull chan struct{} // the incarnation file could not be written
	recheck  chan struct{} // incarnations were closed, so WatchMembers should retry its deferred events
}

// New returns a manager.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg, log: cfg.Logger, previous: previousIncarnation(&cfg), diskFull: make(chan struct{}, 1), recheck: make(chan struct{}, 1)}
	cfg.Directory.Describe(func(r *peers.Record) {
		if cfg.Env.Writing() == cfg.Env.Inc { // by the time of a renewal, the members may have forgotten it
			r.Previous = m.previous
		}
	})
	return m
}
