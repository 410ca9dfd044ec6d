package strongspace

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/scratch"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/strong"
)

// Dir is the subdirectory of the data directory that holds a server's Raft state.
const Dir = "strong"

// openTimeout is how long a call waits for a local replica that is being opened.
const openTimeout = 3 * time.Second

// A failed voter is replaced after these times. One without a disk cannot restart with its data,
// so the wait only covers a brief partition.
const (
	replaceAfter         = 5 * time.Minute
	replaceDisklessAfter = 10 * time.Second
)

// ServerConfig holds the settings that only a server needs. See host.Config for the fields
// without a comment.
type ServerConfig struct {
	// DataDir is the node's data directory. If it is empty, the Raft logs are kept in a
	// temporary directory.
	DataDir string
	// IdentityPath is the file in which the mesh records whether the node has ever had a peer.
	IdentityPath string
	// Secured means that the node belongs to a secured cluster.
	Secured bool
	// NewCA is true if the node created the cluster's CA during this start. No member
	// of an existing cluster can connect to it then.
	NewCA bool
	// FixedPort means that the mesh port is the same at every start, so that members that
	// remember this node can reconnect to it.
	FixedPort bool

	// Heals makes the server recover a lost quorum, and rejoin if its placement table has lost against
	// another. It requires Expect, and an empty DataDir.
	Heals bool
	// HasClients means that other processes can get leases through this node.
	HasClients bool
	// Listen returns a new listener for the streams of other servers.
	Listen func() net.Listener

	// Removed is host.Config.Removed.
	Removed func(id string, last func() (*machine.View, machine.Revision, error))
	// HistoryRetention is how long a strong keyspace that this server leads retains history.
	// The default is one hour. A negative value means no limit on age.
	HistoryRetention time.Duration

	Zone         string
	Bootstrap    []string
	Expect       int
	SystemVoters int
	LogStore     logstore.Kind
	Stopping     func() bool
	DiskFull     func() bool
	Failed       func(error)
	Now          func() time.Time
	Fsync        func(*os.File) error
}

// OpenHost makes this node a server: it opens the Raft replicas on disk and starts to accept
// new ones.
func (m *Manager) OpenHost(c ServerConfig) (err error) {
	if !features.Server {
		return ErrNoServerSupport
	}
	m.dataDir, m.secured = c.DataDir, c.Secured
	dir := c.DataDir
	if dir == "" {
		if m.tempDir, err = scratch.New("strong", m.cfg.Logger); err != nil {
			return fmt.Errorf("%w: %w", report.ErrDataDir, err)
		}
		dir = m.tempDir.Path()
	}
	diskError := func(err error) error {
		if errors.Is(err, host.ErrReplaced) {
			return fmt.Errorf("%w: %w", client.ErrConflict, err)
		}
		return fmt.Errorf("%w: strong keyspaces: %w", report.ErrDataDir, err)
	}
	failed := func(err error) {
		// Ignore the error of the listener, which closes when the mesh stops. The mesh
		// reports the real cause, such as a revocation, and only the first reported
		// error is kept.
		if !errors.Is(err, net.ErrClosed) {
			c.Failed(diskError(err))
		}
	}
	m.expects, m.heals, m.failed = c.Expect > 0, c.Heals, failed
	m.bootstraps = m.expects || len(c.Bootstrap) > 0
	m.now = c.Now
	if c.Now == nil {
		m.now = time.Now
	}
	gate := &bootstrapGate{m: m, newCA: c.NewCA, fixedPort: c.FixedPort, awaitsLeases: c.Heals && c.HasClients}
	cfg := host.Config{
		HistoryRetention: c.HistoryRetention,
		Removed:          c.Removed,
		Policy:           placement.Policy{ReplaceAfter: replaceAfter, Pairs: c.Heals},

		Name:         m.cfg.Name,
		Zone:         c.Zone,
		Dir:          filepath.Join(dir, Dir),
		SystemVoters: c.SystemVoters,
		Dial:         m.cfg.Mesh.DialServer,
		DialTimeout:  peers.DialTimeout,
		Alive:        m.aliveSince,
		Bootstrap:    c.Bootstrap,
		LogStore:     c.LogStore,
		Publish:      m.Publish,
		Stopping:     c.Stopping,
		DiskFull:     c.DiskFull,
		Failed:       failed,
		Now:          c.Now,
		Fsync:        c.Fsync,
		Logger:       m.cfg.Logger,
		MayBootstrap: gate.check,
		Expect:       c.Expect,
		Candidates:   gate.candidates,
		Newcomer:     m.isNewcomer(c.IdentityPath),
		Changed:      func() { wait.Notify(m.choice.changed) },
	}
	if c.Heals {
		cfg.Fleet = &m.fleet
	}
	m.open = func() (*host.Host, error) {
		cfg.Listener = c.Listen()
		return host.Open(cfg)
	}
	h, err := m.open()
	if err != nil {
		m.removeTempDir()
		return diskError(err)
	}
	m.host.Store(h)

	// Pass the cached placement entries to the host now, with one exception. If this
	// server has join addresses and has not joined a placement table yet, its entries
	// may be left over from another cluster. In that case, resolveConflicts passes them on
	// later, after the node has synced with its peers.
	m.choose()
	if m.Claim().ID != "" || m.cfg.Seeds.None() {
		m.passEntriesToHost()
	}
	return nil
}

// passEntriesToHost passes all cached entries to the host. It does nothing if this
// server is fenced because the cluster uses a different placement table.
func (m *Manager) passEntriesToHost() {
	if h := m.host.Load(); h != nil && !m.choice.fenced.Load() {
		for _, e := range m.Entries() {
			h.Learn(e)
		}
	}
}

// rejoin replaces the host by an empty one, which then registers in the chosen placement table.
func (m *Manager) rejoin(ctx context.Context) {
	m.hostMu.Lock()
	defer m.hostMu.Unlock()
	old := m.host.Load()
	if old == nil || m.open == nil {
		return
	}
	m.cfg.Logger.Warn("discarding this server's strong keyspaces, because the cluster uses another placement table", "table", m.PlacementID())
	for name := range m.Entries() {
		m.noteIssued(old, name)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := old.Close(ctx); err != nil {
		m.cfg.Logger.Debug("failed to close the discarded replicas cleanly", "err", err)
	}
	if err := os.RemoveAll(filepath.Join(m.tempDir.Path(), Dir)); err != nil {
		m.failed(err)
		return
	}
	h, err := m.open()
	if err != nil {
		m.failed(err)
		return
	}
	m.host.Store(h)
}

// Close transfers this server's Raft leaderships and closes its replicas. ctx limits the wait.
func (m *Manager) Close(ctx context.Context) {
	m.hostMu.Lock()
	defer m.hostMu.Unlock()
	m.open = nil
	h := m.host.Load()
	if h == nil {
		return
	}
	if err := h.Close(ctx); err != nil {
		m.cfg.Logger.Warn("failed to close this server's replicas of strong keyspaces cleanly", "err", err)
	}
	m.removeTempDir()
}

func (m *Manager) removeTempDir() {
	if m.tempDir == nil {
		return
	}
	if err := m.tempDir.Remove(); err != nil {
		m.cfg.Logger.Warn("failed to remove a temporary directory", "err", err)
	}
}

// Host returns the host of this server's Raft replicas, or nil if the node is not a server.
func (m *Manager) Host() *host.Host { return m.host.Load() }

// IsServer reports whether this node can hold Raft replicas.
func (m *Manager) IsServer() bool { return m.host.Load() != nil }

// Groups returns the status of the Raft groups that have a replica on this node.
func (m *Manager) Groups() []host.GroupStatus {
	h := m.host.Load()
	if h == nil {
		return nil
	}
	return h.Groups()
}

// A localSpace caches the client interface of one local replica.
type localSpace struct {
	space   *strong.Space
	replica *replica.Replica
}

// Local returns the client interface of the local replica of a keyspace. It returns
// false if there is no such replica, if the replica cannot serve yet, or if this server
// is fenced (see [Manager.FencedReason]).
func (m *Manager) Local(name string) (*strong.Space, bool) {
	h := m.host.Load()
	if h == nil || m.choice.fenced.Load() {
		return nil, false
	}
	r, ok := h.Replica(name)
	if !ok {
		m.local.Delete(name)
		return nil, false
	}
	if !r.Serves() {
		return nil, false
	}
	if l, ok := m.local.Load(name); ok && l.replica == r {
		return l.space, true
	}
	l := &localSpace{strong.New(name, r, m.cfg.Directory.Level), r}
	if e, _ := h.Entry(name); e.Keyspace.Gen > 1 {
		l.space.SetReservations(m.cfg.Reservations(name, e.Keyspace.Gen))
	}
	l.space.SetRetired(func() uint64 {
		e, _ := h.Entry(name)
		return e.Keyspace.CurrentFloor().Retired()
	})
	m.local.Store(name, l)
	return l.space, true
}

// Voter is like Local, but first checks without locking that the keyspace is strong. Use it
// for names that may belong to eventual keyspaces.
func (m *Manager) Voter(name string) (*strong.Space, bool) {
	if m.host.Load() == nil || !m.Exists(name) {
		return nil, false
	}
	return m.Local(name)
}

// AwaitLocal is like Local, but waits up to openTimeout if the placement table has
// assigned a replica to this server that is not open yet.
func (m *Manager) AwaitLocal(ctx context.Context, name string) (*strong.Space, bool) {
	space, ok := m.Local(name)
	if h := m.host.Load(); !ok && h != nil {
		ctx, cancel := context.WithTimeout(ctx, openTimeout)
		defer cancel()
		h.AwaitOpen(ctx, name)
		return m.Local(name)
	}
	return space, ok
}

// Replica returns the local Raft replica of a keyspace, and the keyspace's placement
// entry. It returns nil if there is no local replica, or if this server is fenced (see
// [Manager.FencedReason]).
func (m *Manager) Replica(name string) (*replica.Replica, host.Entry) {
	h := m.host.Load()
	if h == nil || m.choice.fenced.Load() {
		return nil, host.Entry{}
	}
	before, _ := h.Entry(name)
	r, ok := h.Replica(name)
	after, _ := h.Entry(name)
	if !ok || before.Keyspace.Group() != after.Keyspace.Group() { // the keyspace changed its Raft group meanwhile, so r could belong to either group
		return nil, host.Entry{}
	}
	return r, after
}

// aliveSince implements placement.Alive.
func (m *Manager) aliveSince(name string) (bool, time.Time) {
	view := m.cfg.Directory.View()
	member := view.Member(name)
	demoted := !member.Unmonitored && !member.IsServer() // the placement table still lists a server that has rejoined as an ordinary node
	if !member.Self && (view.Departed(name) || demoted) {
		return false, time.Time{}
	}
	if member.Failed() && !member.Isolated && member.Record != nil && member.Record.Diskless {
		return false, member.Since.Add(replaceDisklessAfter - replaceAfter) // backdated, so that the policy's wait ends early
	}
	return member.Self || member.Alive(), member.Since
}
