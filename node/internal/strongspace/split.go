package strongspace

import (
	"context"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/consensus/replica"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// This file ends a split, in which two groups of servers have each served the strong keyspaces.

const (
	// rejoinAfter is how long the table of a server that heals must have lost before the server discards it.
	rejoinAfter = 3 * time.Second
	// raiseTimeout limits one attempt to raise the floors.
	raiseTimeout = 5 * time.Second
)

// healingContenders returns the claims among which to choose if the servers heal. A failed server
// without a disk then does not count, and a table with a quorum beats one without. It returns false if
// no server heals, or if some have disks.
func healingContenders(claims map[string]*peers.PlacementClaim, systems map[string]host.Entry, member func(string) (alive, diskless bool)) (map[string]*peers.PlacementClaim, bool) {
	live, heals := make(map[string]*peers.PlacementClaim), false
	for server, claim := range claims {
		alive, diskless := member(server)
		if claim == nil || claim.ID != "" && !diskless {
			return nil, false
		}
		heals = heals || claim.Healer != ""
		if alive {
			live[server] = claim
		}
	}
	quorate := make(map[string]*peers.PlacementClaim)
	for server, claim := range live {
		if hasQuorum(systems[claim.ID], live) {
			quorate[server] = claim
		}
	}
	if len(quorate) > 0 {
		return quorate, heals
	}
	return live, heals
}

// hasQuorum reports whether most voters of a system group are among the servers that claim its table.
func hasQuorum(system host.Entry, claims map[string]*peers.PlacementClaim) bool {
	margin := 0
	for _, m := range system.Keyspace.Members {
		switch claim := claims[m.Server]; {
		case m.Learner:
		case claim != nil && claim.ID == system.Cluster && (claim.Healer == m.ID || claim.Healer == ""): // it may have restarted
			margin++
		default:
			margin--
		}
	}
	return margin > 0
}

// hasLost reports whether this server heals, and a running server has the table that has beaten its own.
func (m *Manager) hasLost() bool {
	chosen := m.PlacementID()
	serves := func(s *peers.Member) bool {
		return s.Alive() && s.Record != nil && s.Record.Placement != nil && s.Record.Placement.ID == chosen
	}
	return m.heals && m.choice.fenced.Load() && slices.ContainsFunc(m.cfg.Directory.View().Others(), serves)
}

// noteIssued records the last token of the local replica of a keyspace, before that replica is replaced.
// Two sides that have healed at the same moment have almost the same floor.
func (m *Manager) noteIssued(h *host.Host, name string) {
	if r, ok := h.Replica(name); ok && m.heals {
		m.NoteToken(name, uint64(r.View().Status().Token))
		wait.Notify(m.choice.changed)
	}
}

// issuedTokens returns peers.PlacementClaim.Tokens. The entries of a table without floors say nothing
// about its tokens.
func (m *Manager) issuedTokens(h *host.Host) map[string]uint64 {
	tokens := make(map[string]uint64)
	for name := range m.Entries() {
		own, _ := h.Entry(name)
		if r, ok := h.Replica(name); ok && name != host.System {
			if token := uint64(r.View().Status().Token); token > own.Keyspace.CurrentFloor().Value {
				tokens[name] = token
			}
		}
	}
	return tokens
}

// noteLosersTokens records the tokens of fenced servers that this server's keyspaces do not
// exceed yet. Raising a floor ends all locks, so lower tokens are no reason for it.
func (m *Manager) noteLosersTokens(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, raiseTimeout)
	defer cancel()
	for _, claim := range m.claims() {
		if claim == nil || claim.ID == m.PlacementID() {
			continue
		}
		for name, token := range claim.Tokens {
			if r, _ := m.Replica(name); r != nil && !exceeds(ctx, r, token) {
				m.NoteToken(name, token)
			}
		}
	}
}

// exceeds reports whether all locks of a keyspace are known to have a higher token. Without a quorum,
// the local replica decides.
func exceeds(ctx context.Context, r *replica.Replica, token uint64) bool {
	if uint64(r.View().LowestToken()) > token {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	current, err := r.Read(ctx) // r may be behind
	return err == nil && uint64(current.LowestToken()) > token
}

// raiseFloors makes the fencing tokens of the chosen table exceed those of all others. It reports whether
// it must be called again.
func (m *Manager) raiseFloors(ctx context.Context) (again bool) {
	h := m.host.Load()
	if h == nil {
		return false
	}
	m.noteLosersTokens(ctx)
	ctx, cancel := context.WithTimeout(ctx, raiseTimeout)
	defer cancel()
	for name, floor := range m.ExceededFloors() {
		if m.choice.fenced.Load() || m.cfg.Directory.Level() < protocol.SplitFloors {
			return true
		}
		e, err := h.StartEpoch(ctx, host.Spec{Name: name}, host.EpochRequest{Now: m.now(), Seen: floor, AfterSplit: true})
		if err != nil {
			m.cfg.Logger.Debug("failed to raise the fencing tokens above those of another placement table; will retry", "keyspace", name, "err", err)
			return true
		}
		m.Publish(e)
	}
	return false
}
