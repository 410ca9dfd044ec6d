package readreplica

import (
	"context"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/consensus/bridge"
	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/features"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/storage"
)

// mirrorInterval is how often a node checks which mirrors it should hold.
const mirrorInterval = 2 * pulse.Beat

// MirrorConfig holds the dependencies of [Mirrors].
type MirrorConfig struct {
	Name      string // name of this node
	Strong    *strongspace.Manager
	Replicas  *replicas.Set // stores and replicates the mirrors
	Directory *peers.Directory
	Published *keyspace.Keyspace // system keyspace that holds resync counters and checksums
	Env       *keyspace.Env
	Level     func() int       // returns the cluster's protocol version; called only by Run
	Draining  func() bool      // reports whether the node is shutting down or leaving
	Now       func() time.Time // the node's wall clock
	Drops     *report.Drops
	Logger    *slog.Logger
}

// Mirrors maintains the mirrors of one node.
type Mirrors struct {
	cfg MirrorConfig

	// These fields are used only by Run. The maps are keyed by mirror name.
	feeds   map[string]*activeFeed
	audits  map[string]*audit
	feeders sync.WaitGroup
}

// An activeFeed is a running feeder goroutine.
type activeFeed struct {
	mirror *keyspace.Keyspace
	source *replica.Replica
	cancel context.CancelFunc
	done   chan struct{} // closed when the goroutine has exited
}

// NewMirrors returns an empty set of mirrors.
func NewMirrors(cfg MirrorConfig) *Mirrors {
	return &Mirrors{cfg: cfg, feeds: make(map[string]*activeFeed), audits: make(map[string]*audit)}
}

// Readable returns the local mirror of a strong keyspace, if there is one that can serve reads.
func (m *Mirrors) Readable(name string) (*keyspace.Keyspace, bool) {
	r := m.cfg.Replicas.Get(keyspace.MirrorName(name))
	if r == nil || !r.Serves() {
		return nil, false
	}
	return r.Keyspace, true
}

// Run opens, updates and releases the local mirrors as strong keyspaces and their
// readers come and go. It returns when ctx is done.
func (m *Mirrors) Run(ctx context.Context) {
	defer m.feeders.Wait()
	for {
		if !m.cfg.Draining() {
			m.reconcile(ctx)
		}
		if wait.Sleep(ctx, pulse.Until(time.Now(), mirrorInterval)) != nil {
			return
		}
	}
}

// reconcile opens, feeds and audits the mirrors that this node should hold, and releases the others.
func (m *Mirrors) reconcile(ctx context.Context) {
	wanted := make(map[string]holdings.ID) // by mirror name
	for name, e := range m.cfg.Strong.Entries() {
		if name == host.System || e.Keyspace.Removed || e.Keyspace.Shared {
			continue
		}
		needed := m.cfg.Replicas.Wants(name)
		source, sourceEntry := m.cfg.Strong.Replica(name)
		if source != nil {
			e = sourceEntry
			needed = len(m.cfg.Directory.View().Readers(e.Keyspace.Name)) > 0
		}
		if !needed {
			continue
		}
		ks, id, err := m.open(e)
		if err != nil {
			m.cfg.Drops.Add("mirror_not_opened")
			m.cfg.Logger.Debug("failed to open the read-only replica of a strong keyspace", "keyspace", name, "err", err)
			continue
		}
		wanted[id.Name] = id
		m.setSource(ctx, ks, source)
		if a := m.audits[id.Name]; a == nil || a.mirror != ks {
			m.audits[id.Name] = &audit{m: m, name: name, mirror: ks}
		}
		m.audits[id.Name].step(ctx, source)
	}
	maps.DeleteFunc(m.audits, func(name string, _ *audit) bool { _, ok := wanted[name]; return !ok })
	for name, f := range m.feeds {
		if wait.Closed(f.done) {
			delete(m.feeds, name)
		} else if _, ok := wanted[name]; !ok {
			f.cancel()
		}
	}
	for _, r := range m.cfg.Replicas.All() {
		name, isMirror := strings.CutSuffix(r.ID.Name, keyspace.MirrorSuffix)
		if _, known := m.cfg.Strong.Entry(name); !isMirror || !known { // keep the mirror of an unknown keyspace: just after startup, the node may not have learned of it yet
			continue
		}
		if id, ok := wanted[r.ID.Name]; !ok || id != r.ID {
			m.cfg.Replicas.ReleaseMirror(r)
		}
	}
}

// setSource makes sure that the mirror is being fed from the given Raft replica. A nil
// replica stops the feed.
func (m *Mirrors) setSource(ctx context.Context, mirror *keyspace.Keyspace, source *replica.Replica) {
	name := mirror.Name()
	if f := m.feeds[name]; f != nil {
		if f.mirror == mirror && f.source == source {
			return
		}
		f.cancel()
		<-f.done
		delete(m.feeds, name)
	}
	if source == nil || !features.Server {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	f := &activeFeed{mirror, source, cancel, make(chan struct{})}
	m.feeds[name] = f
	m.feeders.Go(func() {
		defer cancel()
		defer close(f.done)
		log := m.cfg.Logger.With("keyspace", name)
		err := (&feeder{mirror, &replicaSource{Replica: source}, log, m.cfg.Now}).run(ctx)
		log.Debug("stopped updating a read-only replica from the local Raft replica", "err", err)
	})
}

// identity returns the two values that identify the mirror of the strong keyspace e:
// the incarnation (writer ID) under which its changes are gossiped, and its keyspace
// ID. Both depend on resyncs, the number of times that the mirrors have been rebuilt.
// If resyncs is 0, both are compatible with older versions of meshkv.
func identity(e host.Entry, resyncs uint64) (crdt.Inc, holdings.ID, error) {
	k := &e.Keyspace
	gen, err := keyspace.MirrorGeneration(k.Gen, k.Epoch)
	id := holdings.ID{Name: keyspace.MirrorName(k.Name), Gen: gen ^ resyncs<<48} // resyncs goes in the top 16 bits, which gen never uses in practice
	history := e.Cluster
	if resyncs > 0 {
		history += "#" + strconv.FormatUint(resyncs, 10)
	}
	return bridge.Origin(history, k.Name, k.Gen, k.Epoch), id, err
}

// History identifies the history of the strong keyspace e. It changes whenever copies of
// the keyspace must be rebuilt: after a removal, a restore or a recovery, and after an
// audit has found a mirror with changes that the voters have lost.
func (m *Mirrors) History(e host.Entry) crdt.Inc {
	origin, _, _ := identity(e, m.resyncs(e.Keyspace.Name)) // the error concerns only the mirror's ID
	return origin
}

// open returns the local mirror of e, and creates it if necessary.
func (m *Mirrors) open(e host.Entry) (*keyspace.Keyspace, holdings.ID, error) {
	origin, id, err := identity(e, m.resyncs(e.Keyspace.Name))
	if err != nil {
		return nil, id, err
	}
	if r := m.cfg.Replicas.Get(id.Name); r != nil && r.Keyspace.Origin() != origin { // left over from a different set of servers, whose keyspace can have the same ID
		m.cfg.Replicas.ReleaseMirror(r)
	}
	ks, err := m.cfg.Replicas.OpenMirror(id, func(now time.Time) (*keyspace.Keyspace, error) {
		return keyspace.OpenMirror(id.String(), origin, m.cfg.Env, storage.KeyspaceState{}, now)
	})
	return ks, id, err
}

// Resume opens a mirror from its stored state at startup. It returns nil if the state
// is obsolete. That happens if the strong keyspace has since been removed or recovered,
// or if its mirrors were rebuilt because they had diverged.
func (m *Mirrors) Resume(now time.Time, id holdings.ID, st storage.KeyspaceState) *keyspace.Keyspace {
	e, err := m.cfg.Strong.ReadPublished(strings.TrimSuffix(id.Name, keyspace.MirrorSuffix))
	if err != nil || e.Keyspace.Removed {
		return nil
	}
	origin, current, err := identity(e, m.resyncs(e.Keyspace.Name))
	if err != nil || current != id {
		return nil
	}
	ks, err := keyspace.OpenMirror(id.String(), origin, m.cfg.Env, st, now)
	if err != nil {
		m.cfg.Logger.Warn("discarding the stored mirror (read-only replica) of a strong keyspace, because it cannot be opened", "keyspace", id.Name, "err", err)
		return nil
	}
	return ks
}
