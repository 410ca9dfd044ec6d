package incarnation

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/system"
)

const (
	// recentRuns is how many earlier runs a node remembers even if they have no quota, because a
	// peer's transfer to one of them may have yet to arrive.
	recentRuns = 16
	// maxRuns bounds the earlier runs that a node remembers, and the incarnations of each run.
	maxRuns = 256
)

// A run is one process on a data directory.
type run struct {
	Incs []crdt.Inc `json:"incs"` // oldest first
	Addr string     `json:"addr"` // the latest mesh address
	// Stopped means that the run has stopped cleanly, so that the disk has all its writes.
	Stopped bool `json:"stopped,omitempty"`
	// Witnesses names the replicas at the time of a crash. Any of them may have a write that the disk lacks.
	Witnesses []string `json:"witnesses,omitempty"`
}

// A runsRecord is the content of runsFile.
type runsRecord struct {
	Node  string `json:"node"`
	Ended []run  `json:"ended,omitempty"` // oldest first
	Last  run    `json:"last"`            // the run that wrote the record
}

// A lineage lists the runs whose bounded counter quota a node may inherit. It is safe for concurrent use.
type lineage struct {
	mu      sync.Mutex // protects the fields below
	ended   []run
	current run
}

// add records an incarnation that the current run is about to use.
func (l *lineage) add(inc crdt.Inc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	incs := l.current.Incs
	l.current.Incs = append(incs[max(0, len(incs)+1-maxRuns):], inc)
}

// disown forgets an incarnation that another process may be using too.
func (l *lineage) disown(inc crdt.Inc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current.Incs = slices.DeleteFunc(l.current.Incs, func(other crdt.Inc) bool { return other == inc })
}

// predecessors returns the incarnations that have ended, and whose writes are all at this node or at
// one of the members. writing is the current incarnation.
func (l *lineage) predecessors(writing crdt.Inc, isMember func(name string) bool) (incs []crdt.Inc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.ended {
		if !slices.ContainsFunc(r.Witnesses, func(name string) bool { return !isMember(name) }) {
			incs = append(incs, r.Incs...)
		}
	}
	return append(incs, l.current.Incs[:max(0, slices.Index(l.current.Incs, writing))]...)
}

// ownsDataDir reports whether the node has a data directory, and has not just borrowed it.
func (m *Manager) ownsDataDir() bool { return m.cfg.DataDir != "" && m.cfg.DataDirName == m.cfg.Name }

// saveRuns writes runsFile.
func (m *Manager) saveRuns() error {
	if !m.ownsDataDir() {
		return nil
	}
	addr := m.cfg.Mesh.Addr()
	m.runs.mu.Lock()
	m.runs.current.Addr = addr
	b, _ := json.Marshal(runsRecord{Node: m.cfg.Name, Ended: m.runs.ended, Last: m.runs.current}) // the record always marshals
	m.runs.mu.Unlock()
	return durable.ReplaceFile(filepath.Join(m.cfg.DataDir, runsFile), b)
}

// RecordCleanStop records that this run has ended with all its writes on disk. The caller must have
// closed the store.
func (m *Manager) RecordCleanStop() {
	if m.Cause() == keyspace.CauseDoubted {
		m.runs.disown(m.cfg.Env.Writing())
	}
	m.runs.mu.Lock()
	m.runs.current.Stopped = true
	m.runs.mu.Unlock()
	if err := m.saveRuns(); err != nil && len(m.withQuota([]crdt.Inc{m.cfg.Env.Writing()})) > 0 {
		m.log.Warn("failed to record the clean stop; restart this node at the same address, or its bounded counter quota is lost", "err", err)
	}
}

// LoadRuns reads runsFile. It must be called before the node has a link, while the member directory
// is still as the last run has left it.
func (m *Manager) LoadRuns() {
	if !m.ownsDataDir() {
		return
	}
	var stored runsRecord
	b, err := os.ReadFile(filepath.Join(m.cfg.DataDir, runsFile))
	if err == nil {
		err = json.Unmarshal(b, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.log.Warn("cannot read the list of this node's earlier runs; any bounded counter quota that they still have is lost", "err", err)
	}
	if err != nil || stored.Node != m.cfg.Name { // a copy of another node's directory, and that node inherits the quota itself
		return
	}
	ended, last := stored.Ended, stored.Last
	switch {
	case last.Stopped:
		ended = append(ended, last)
	// The directory of a run that has crashed looks like a copy of one that is still running. But
	// that run would still be listening on its address.
	case last.Addr == m.cfg.Mesh.Addr() && slices.Contains(last.Incs, m.previous):
		last.Witnesses = m.replicaNames()
		ended = append(ended, last)
	case len(m.withQuota(last.Incs)) > 0:
		m.log.Warn("the bounded counter quota of this node's earlier run is lost, because that run did not stop cleanly and may still be running elsewhere; "+
			"if it is not, delete the counters and create them again", "former_addr", last.Addr)
	}
	ended = m.pruneRuns(ended)
	m.runs.mu.Lock()
	defer m.runs.mu.Unlock()
	m.runs.ended = ended
}

// pruneRuns drops the old runs that precede the first one with quota. Later runs may have claimed that quota.
func (m *Manager) pruneRuns(ended []run) []run {
	ended = ended[max(0, len(ended)-maxRuns):]
	old := ended[:max(0, len(ended)-recentRuns)]
	for i, r := range old {
		if len(m.withQuota(r.Incs)) > 0 {
			return ended[i:]
		}
	}
	return ended[len(old):]
}

// withQuota returns those of incs that have quota in a local replica, possibly more than once.
func (m *Manager) withQuota(incs []crdt.Inc) (found []crdt.Inc) {
	for _, ks := range m.cfg.Replicas.Keyspaces() {
		found = append(found, keyspace.QuotaSuccessor{Keyspace: ks}.WithQuota(incs)...)
	}
	return found
}

// replicaNames returns the sorted names of the other members that may replicate one of this node's user keyspaces.
func (m *Manager) replicaNames() (names []string) {
	view := m.cfg.Directory.View()
	for _, r := range m.cfg.Replicas.All() {
		if !system.IsInternal(r.ID.Name) && r.ID.Name != client.ServicesKeyspace {
			names = append(names, namesOf(view.PossibleHolders(r.ID.Name))...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func namesOf(members []*peers.Member) (names []string) {
	for _, m := range members {
		names = append(names, m.Name)
	}
	return names
}
