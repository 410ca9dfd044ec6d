package node

import (
	"log/slog"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/features/prometheus"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/internal/services/hold"
	"github.com/meshkv/meshkv/internal/startup"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/erasure"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/history"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/removed"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/route"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/node/internal/status"
	"github.com/meshkv/meshkv/node/internal/strongadmin"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/node/internal/system"
	"github.com/meshkv/meshkv/node/internal/upgrade"
	"github.com/meshkv/meshkv/storage"
)

// identityFile is the file in the data directory in which the mesh stores the IDs of this
// node and of its cluster.
const identityFile = "identity"

// A Node is a running meshkv node, created by [Start]. It implements [client.Cluster] and
// is safe for concurrent use.
type Node struct {
	cfg     Config
	log     *slog.Logger
	started time.Time

	store  storage.Store
	writer *storage.Writer  // nil if the node is in memory only
	syncer *keyspace.Syncer // nil if writer is nil
	clock  *keyspace.Clock
	owners *keyspace.Owners
	env    *keyspace.Env
	mesh   *mesh.Mesh
	drops  report.Drops
	serve  apiServers

	system       system.Keyspaces
	registry     *system.Registry
	directory    *peers.Directory
	links        *peers.Table
	topology     *peers.Topology
	replicas     *replicas.Set
	incarnations *incarnation.Manager
	sealer       *incarnation.Sealer
	handoff      *incarnation.Handoff
	tokens       *replicas.Tokens
	watermarks   *replicas.Watermarks
	history      *history.Keeper
	removed      *removed.Keeper
	eraser       *erasure.Eraser
	upgraded     *upgrade.Mark
	forward      *forward.Forwarder
	strong       *strongspace.Manager
	mirrors      *readreplica.Mirrors
	ordered      *readreplica.OrderedReplicas
	admin        *strongadmin.Admin
	router       *route.Router
	dispatcher   *route.Dispatcher
	health       *strongadmin.HealthMonitor
	capacity     *capacity.Monitor
	seeds        *peers.Seeds
	credentials  *security.Credentials
	security     *security.Manager
	status       *status.Reporter
	services     *services.Catalog
	holds        *hold.Table

	forceRemoved removedMembers
	end          shutdownState
}

// apiServers holds the servers that accept API calls.
type apiServers struct {
	clients  *api.Server          // serves applications; nil if the API is off and the node is not secured
	listener *startup.Listener    // bound to Config.HTTP; nil if the API is off
	local    *api.Server          // serves Backup and Restore in-process; equal to clients if that is set
	members  *api.Server          // serves calls that other nodes forward over the mesh port
	registry *prometheus.Registry // backs /metrics; nil if the field clients is nil
}

// Name returns the node's name; see [Config.Name].
func (n *Node) Name() string { return n.cfg.Name }

// Inc returns the node's current incarnation in hex. An incarnation identifies the writes of
// one run of a node: it changes at every start, and after [Config.RenewAfter].
func (n *Node) Inc() string { return n.env.Writing().String() }

// MeshAddr returns the host:port at which other nodes reach this one. Pass it in their
// [Config.Join].
func (n *Node) MeshAddr() string { return n.mesh.Addr() }

// APIAddr returns the host:port of the API, for [client.Dial] and HTTP clients. It is empty
// if the API is off.
func (n *Node) APIAddr() string {
	if n.serve.listener == nil {
		return ""
	}
	return n.serve.listener.Addr().String()
}

// inDir returns the path of a file in the data directory, or "" if the node is in memory only.
func (n *Node) inDir(file string) string {
	if n.cfg.inMemory() {
		return ""
	}
	return filepath.Join(n.cfg.DataDir, file)
}

// SetMaxMemory changes [Config.MaxMemory] while the node is running.
func (n *Node) SetMaxMemory(limit int64) { n.capacity.Memory.SetLimit(limit) }

// pendingDiskBytes estimates how much more disk space the store of eventual keyspaces
// will need for the writes that it has accepted. The write-ahead log counts, because a
// checkpoint copies its contents before deleting it. Unwritten changes count twice:
// once for the log, and once for that copy.
func (n *Node) pendingDiskBytes() int64 {
	if n.writer == nil {
		return 0
	}
	backlog, _ := n.writer.Backlog()
	return n.store.Stats().LogBytes + 2*int64(backlog)
}
