package security

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
)

const (
	// evictionPoll is how often a server checks whether a revoked member has been declared failed.
	evictionPoll = 500 * time.Millisecond
	// evictionTimeout is how long a server waits for a revoked member to be declared
	// failed. A member that is still alive after this time must have obtained a new
	// certificate, and is left alone.
	evictionTimeout = 2 * time.Minute
)

// CheckRevocation rejects a revocation that is probably unintended: the name is unknown, or
// a strong keyspace would lose its quorum.
func (m *Manager) CheckRevocation(ctx context.Context, name string) error {
	if !m.isKnownNode(name) {
		return fmt.Errorf("%w: this server knows no node of that name; check the spelling with 'meshkv members', or pass --force to revoke the name anyway. For a client, use 'meshkv token rm NAME'", client.ErrNotFound)
	}
	if !m.isRunning(name) || !m.isServerName(name) { // only a running server has a vote to lose
		return nil
	}
	facts := m.cluster.Survey(ctx)
	if facts == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: could not check the replicas of server %s in time, so it was not revoked: %w; pass --force to skip the check", client.ErrTimeout, name, ctx.Err())
	}
	if lost := facts.Losses(name); lost != "" {
		return fmt.Errorf("%w: revoking this server loses %s; move its replicas first with 'meshkv decommission %s', or pass --force", client.ErrConflict, lost, name)
	}
	return nil
}

// isKnownNode reports whether a node with that name is or ever was a member.
func (m *Manager) isKnownNode(name string) bool {
	isMember := !m.cluster.Directory.View().Member(name).Unmonitored || m.cluster.HasReplicas(name)
	return isMember || m.revocations()[name] > 0 || slices.Contains(slices.Collect(maps.Values(m.cluster.Owners.Names())), name)
}

// An eviction is a revoked member that is waiting to be removed.
type eviction struct {
	inc      crdt.Inc // the member's incarnation when it was revoked; a later one means that it has enrolled again
	deadline time.Time
}

// evictRevoked removes revoked nodes from the membership, as force-leave does, so that
// write concerns and health checks stop counting them. A node can be removed only once
// the failure detector has declared it failed. Every server runs evictRevoked, because
// the server that revoked the node may stop before then.
func (m *Manager) evictRevoked(ctx context.Context) {
	changed := m.vault.Changed()
	seen, pending := m.revocations(), make(map[string]eviction)
	for {
		var poll <-chan time.Time
		if len(pending) > 0 {
			poll = time.After(evictionPoll)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			changed = m.vault.Changed()
		case <-poll:
		}
		current := m.revocations()
		waiting := make(map[string]eviction)
		for _, member := range m.cluster.Directory.View().Monitored {
			e, ok := pending[member.Name]
			if current[member.Name] > seen[member.Name] {
				e, ok = eviction{member.Inc, time.Now().Add(evictionTimeout)}, true
			}
			if ok && member.Inc == e.inc && time.Now().Before(e.deadline) && !m.evict(ctx, member) {
				waiting[member.Name] = e
			}
		}
		seen, pending = current, waiting
	}
}

// evict removes a member if it has failed, and reports whether it is gone.
func (m *Manager) evict(ctx context.Context, member *peers.Member) bool {
	if !member.Failed() {
		return member.Left()
	}
	if err := m.cluster.ForceLeave(ctx, member.Name); err != nil {
		m.cluster.Logger.Debug("failed to remove a revoked member; will retry", "peer", member.Name, "err", err)
		return false
	}
	m.cluster.Logger.Info("revoked member removed", "peer", member.Name)
	return true
}

// revocations returns the revocation count of each node name.
func (m *Manager) revocations() map[string]uint64 {
	counts := make(map[string]uint64)
	m.vault.Trust(func(store *trust.Store) {
		for _, r := range store.Records() {
			if r.About == trust.AboutNode {
				counts[r.Name] = max(counts[r.Name], r.Revocations)
			}
		}
	})
	return counts
}
