package incarnation

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
)

// The quota of a bounded counter belongs to an incarnation. A node that stops transfers its quota to
// a peer, but there may be none, or the peer may be stopping too. The node's next run therefore
// inherits whatever quota is left. That is safe only after a clean stop, when the disk has every
// write of the earlier run.

// maxStopped bounds the number of lines in stoppedFile. The file has more than one because a run
// may stop before it has caught up with the cluster, or before a peer's transfer has arrived.
const maxStopped = 16

// catchUpTime is ample for the anti-entropy round that follows a replica's return.
const catchUpTime = 5 * time.Second

// RecordCleanStop lets the node's next run inherit the quota of this one. The caller must have
// closed the store.
func (m *Manager) RecordCleanStop() {
	hasCounters := func(ks *keyspace.Keyspace) bool { return keyspace.QuotaSuccessor{Keyspace: ks}.HasCounters() }
	if !m.ownsDataDir() || !slices.ContainsFunc(m.cfg.Replicas.Keyspaces(), hasCounters) {
		return
	}
	var stopped []crdt.Inc
	if earlier := m.stopped.Load(); earlier != nil {
		stopped = slices.Clone(*earlier)
	}
	if m.Cause() == keyspace.CauseAge { // with any other cause, another process might count the same quota
		stopped = append(stopped, m.cfg.Env.Writing())
	}
	var b []byte
	for _, inc := range stopped[max(0, len(stopped)-maxStopped):] {
		b = fmt.Appendf(b, "%s\n", inc)
	}
	if err := durable.ReplaceFile(filepath.Join(m.cfg.DataDir, stoppedFile), b); err != nil {
		m.log.Warn("failed to record the clean stop; any bounded counter quota that this node still has is lost", "err", err)
	}
}

// ownsDataDir reports whether the node has a data directory, and has not just borrowed it.
func (m *Manager) ownsDataDir() bool { return m.cfg.DataDir != "" && m.cfg.DataDirName == m.cfg.Name }

// takeStopped returns the incarnations in stoppedFile, and deletes the file. Otherwise, if a crash
// lost this run's writes, the next run would inherit the same quota again.
func (m *Manager) takeStopped() (stopped []crdt.Inc) {
	if !m.ownsDataDir() {
		return nil
	}
	path := filepath.Join(m.cfg.DataDir, stoppedFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = errors.Join(os.Remove(path), durable.SyncDir(m.cfg.DataDir))
	}
	if err != nil {
		m.log.Warn("cannot take over the bounded counter quota that this node had before its restart", "err", err)
		return nil
	}
	if m.previous == 0 { // the directory is a copy of another node's, which inherits the quota itself
		return nil
	}
	for hex := range strings.FieldsSeq(string(b)) {
		if inc, err := strconv.ParseUint(hex, 16, 64); err == nil {
			stopped = append(stopped, crdt.Inc(inc))
		}
	}
	return stopped
}

// InheritQuota takes over the quota of the node's earlier runs. It must be called periodically.
//
// It waits for all replicas of a keyspace, because the data directory may be an old copy, and any of
// them may be the only one that knows that a later run has already inherited the quota.
func (m *Manager) InheritQuota() {
	stopped := m.stopped.Load()
	if stopped == nil || m.cfg.Draining() || !m.cfg.Replicas.Status(holdings.Members).Verified {
		return
	}
	for _, r := range m.cfg.Replicas.All() {
		successor := keyspace.QuotaSuccessor{Keyspace: r.Keyspace}
		synced := r.State() == knowledge.Synced && r.Complete() && !r.Leaving()
		if synced && successor.Due() && m.allReplicasRun(r.ID.Name) {
			successor.Inherit(m.cfg.Now(), *stopped)
		}
	}
}

// allReplicasRun reports whether all other replicas of a keyspace have been alive for catchUpTime.
func (m *Manager) allReplicasRun(name string) bool {
	names, complete := m.cfg.Directory.Registered(name)
	view := m.cfg.Directory.View()
	return complete && !slices.ContainsFunc(names, func(name string) bool {
		member := view.Member(name)
		return name != m.cfg.Name && !member.Left() && (!member.Healthy() || time.Since(member.Since) < catchUpTime)
	})
}
