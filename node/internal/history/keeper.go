// Package history decides which nodes keep the history of an eventual keyspace on disk, and
// answers reads of the past of eventual and strong keyspaces. Package undolog stores the
// history, and docs/design/history.md has the design.
package history

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/forward"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// The live nodes that replicate a keyspace and have a disk are ranked by seniority. A node
	// starts to keep the history when it is among the first minKeepers. It continues while it is
	// among the first maxKeepers, so a substitute keeps what it has recorded during an outage.
	minKeepers = 3
	maxKeepers = 6

	seniorityFile = "seniority"
	logDir        = "history"
)

// Config holds the dependencies of a [Keeper].
type Config struct {
	Name      string
	DataDir   string // empty if the node stores nothing on disk
	NoSync    bool
	Replicas  *replicas.Set
	Registry  *system.Registry
	Directory *peers.Directory
	Forwarder *forward.Forwarder
	// Level returns the protocol level whose formats the node may store. It is called only
	// once the member list is known.
	Level  func() int
	Now    func() time.Time
	Logger *slog.Logger
}

// A Keeper keeps the history of the keyspaces for which this node is responsible. It is safe for
// concurrent use.
type Keeper struct {
	cfg       Config
	store     *undolog.Store // nil if the node has no disk
	seniority int64
	mu        sync.Mutex // serializes Review
}

// New returns a Keeper. Review must be called for each stored replica before Run.
func New(cfg Config) *Keeper {
	k := &Keeper{cfg: cfg}
	if cfg.DataDir == "" {
		return k
	}
	space := func() (free, size int64) { return durable.Space(cfg.DataDir) }
	k.store = undolog.NewStore(undolog.Options{Dir: filepath.Join(cfg.DataDir, logDir), Now: cfg.Now, Space: space, NoSync: cfg.NoSync, Logger: cfg.Logger})
	// The file is not synced: a node that loses it merely ranks as a new one.
	path := filepath.Join(cfg.DataDir, seniorityFile)
	text, _ := os.ReadFile(path)
	if k.seniority, _ = strconv.ParseInt(string(text), 10, 64); k.seniority <= 0 {
		k.seniority = max(cfg.Now().UnixMilli(), 1)
		if err := os.WriteFile(path, strconv.AppendInt(nil, k.seniority, 10), 0o600); err != nil {
			cfg.Logger.Warn("cannot save the time of this node's first start, which decides whether it keeps history", "err", err)
		}
	}
	return k
}

// Seniority returns when the node first started with its disk, in Unix milliseconds, or 0 if it
// has no disk.
func (k *Keeper) Seniority() int64 { return k.seniority }

// Run writes the history until ctx is done. The replicas must have stopped changing by then.
func (k *Keeper) Run(ctx context.Context) {
	if k.store != nil {
		k.store.Run(ctx)
		k.store.Flush()
	}
}

// ReviewAll calls Review for all replicas. It must be called periodically.
func (k *Keeper) ReviewAll() {
	for _, r := range k.cfg.Replicas.All() {
		k.Review(r)
	}
}

// Review starts or stops keeping the history of r, as its settings and this node's rank require.
func (k *Keeper) Review(r *replicas.Replica) {
	name := r.ID.Name
	if k.store == nil || system.IsReadOnly(name) || system.IsMirror(name) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if r.Gone() {
		return
	}
	undo, retention := r.Keyspace.Undo(), r.Keyspace.Settings().HistoryRetention()
	// Each erasure changes the name, so that it also reaches a node that was down at the time.
	erasure := k.cfg.Registry.HistoryErasure(r.ID)
	file := r.ID.String() + "@" + erasure
	log := undo.Log()
	var keep bool
	switch {
	case retention == 0:
	case k.cfg.Replicas.MemberList() == knowledge.NotSynced:
		keep = log != nil || k.store.Exists(file)
	case log != nil:
		keep = k.ranksBelow(name, maxKeepers)
	default:
		keep = k.ranksBelow(name, minKeepers) && k.cfg.Level() >= protocol.History
	}
	if log != nil && keep && log.Name() == file {
		log.SetRetention(retention)
		return
	}
	if log != nil {
		undo.Erase()
	}
	// A replica that is behind may still hold an erased value. If its new history started now,
	// it would record that value when the replica catches up.
	if keep && (erasure == system.NeverErased || r.State() == knowledge.Synced || k.store.Exists(file)) {
		undo.Open(k.store, file, retention, r.Complete())
	}
}

// A candidate is a node that can keep history.
type candidate struct {
	seniority int64
	name      string
}

func (c candidate) compare(other candidate) int {
	return cmp.Or(cmp.Compare(c.seniority, other.seniority), strings.Compare(c.name, other.name))
}

// eligible reports whether another node can keep the history of the keyspace.
func eligible(m *peers.Member, keyspace string) bool {
	keeps := m.Record != nil && m.Record.Seniority != 0 && m.Record.Holds(keyspace)
	return keeps && !m.Self && m.Alive()
}

// ranksBelow reports whether fewer than n eligible nodes are senior to this one. On most nodes
// of a large fleet, it returns after a few records.
func (k *Keeper) ranksBelow(keyspace string, n int) bool {
	self := candidate{k.seniority, k.cfg.Name}
	for _, m := range k.cfg.Directory.View().Monitored {
		if eligible(m, keyspace) && (candidate{m.Record.Seniority, m.Name}).compare(self) < 0 {
			if n--; n == 0 {
				return false
			}
		}
	}
	return true
}

// keepers returns the nodes that may keep the history of the keyspace, most senior first.
func (k *Keeper) keepers(keyspace string) []candidate {
	var all []candidate
	if k.store != nil && k.cfg.Replicas.Get(keyspace) != nil {
		all = append(all, candidate{k.seniority, k.cfg.Name})
	}
	for _, m := range k.cfg.Directory.View().Monitored {
		if eligible(m, keyspace) {
			all = append(all, candidate{m.Record.Seniority, m.Name})
		}
	}
	slices.SortFunc(all, candidate.compare)
	return all[:min(len(all), maxKeepers)]
}
