package strongadmin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/health"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/holdings"
)

// A server that has lost its Raft state is not ready until it votes again. Otherwise an
// orchestrator that replaces servers one by one, waiting for each to be ready, would
// destroy a majority.
//
// A server with an empty disk cannot tell whether it is new or was wiped. It is
// therefore not ready until it has checked whether the placement table already lists it
// as a replica. That check needs no quorum and ends in bounded time, so it does not
// keep a new cluster from forming.
//
// A disposable server replaces one with another name, and a server that stops cannot wait long
// for its replicas to move. The new server therefore holds up the rollout; see awaitHandover.

const (
	// discoveryTime is how long a server with an empty disk waits to be contacted by an
	// existing cluster. Members redial a failed node every 2 s, so within this time
	// they find a wiped server even if it has no addresses to join.
	discoveryTime = 6 * time.Second

	// checkWiped retries with exponential backoff between these delays.
	minWipeCheckDelay = 10 * time.Millisecond
	maxWipeCheckDelay = 200 * time.Millisecond

	// awaitHandover surveys the servers with exponential backoff between these delays.
	minHandoverDelay = 50 * time.Millisecond
	maxHandoverDelay = time.Second
)

// NotReady returns the reasons why this node is not ready as a server. It returns nil on other nodes.
func (m *HealthMonitor) NotReady() []string {
	h := m.cfg.Strong.Host()
	if h == nil {
		return nil
	}
	checked := m.wipeChecked.Load() // read first: until the check is done, the result of h.Displaced may be incomplete
	if groups := h.Displaced(); len(groups) > 0 {
		return []string{fmt.Sprintf("this server has lost its Raft state and does not vote yet in %s; if this persists, run 'meshkv doctor'", health.List(groups))}
	}
	if m.cfg.Strong.AwaitsCluster() && !m.cfg.ReadyAlone { // keeps a rollout from stopping the servers that this one cannot reach
		reason := "this server has not created or found the cluster's first Raft group"
		if err := h.Stuck(); err != nil {
			reason += ": " + err.Error()
		}
		return []string{reason}
	}
	if !checked {
		return []string{"checking whether the cluster knows this server with another disk, which would mean that the server has lost its data"}
	}
	if pending := m.handover.Load(); pending != nil {
		return []string{"this server cannot replace another yet: " + *pending + "; if this persists, run 'meshkv doctor'"}
	}
	return nil
}

// awaitHandover keeps a disposable server from being ready until the next server may stop, or
// until ctx is done. A server that is ready without a placement table replaces no other.
func (m *HealthMonitor) awaitHandover(ctx context.Context, h *host.Host) {
	for delay := time.Duration(0); wait.Sleep(ctx, delay) == nil; delay = backoff.Next(delay, minHandoverDelay, maxHandoverDelay) {
		if m.cfg.Strong.AwaitsCluster() && !m.cfg.ReadyAlone {
			continue
		}
		var pending string
		if joined, _ := h.Catalog(); joined != "" || m.cfg.Strong.PlacementID() != "" {
			pending = m.Survey(ctx).PendingHandover(m.cfg.Name)
		}
		if pending == "" {
			m.handover.Store(nil)
			return
		}
		m.handover.Store(&pending)
	}
}

// checkWiped waits until this server knows whether it has lost its Raft state, or
// until ctx is done. The server has lost its state if an entry in the placement
// table lists the server's name with a different disk ID.
func (m *HealthMonitor) checkWiped(ctx context.Context, h *host.Host) {
	var delay time.Duration
	for !m.tryCheckWiped(ctx, h) {
		delay = backoff.Next(delay, minWipeCheckDelay, maxWipeCheckDelay)
		if wait.Sleep(ctx, delay) != nil {
			return
		}
	}
	m.wipeChecked.Store(true)
}

// tryCheckWiped makes one attempt of checkWiped, and reports whether it was conclusive.
func (m *HealthMonitor) tryCheckWiped(ctx context.Context, h *host.Host) bool {
	if _, votes := h.Replica(host.System); votes {
		return true // this server has a Raft replica, so the cluster already knows its current disk
	}
	waited := time.Since(m.cfg.Started) >= discoveryTime
	if m.cfg.Replicas.Status(holdings.Strong).Evidence == knowledge.None {
		// The placement table has not arrived yet. Keep waiting if the node has a link, or has
		// seeds that it has yet to reach, because the table will then arrive soon.
		awaitsSeed := !m.cfg.Seeds.None() && !m.cfg.Links.EverLinked() && !m.cfg.ReadyAlone
		return waited && m.cfg.Links.Len() == 0 && !awaitsSeed
	}
	m.cfg.Strong.Recall() // entries may have arrived that are not cached yet

	// The table may be empty only because it came from a peer that is new too. Ask
	// the servers directly whether they consider this server wiped.
	servers := m.cfg.Directory.View().Servers()
	facts := h.Survey(ctx, servers...)
	known := h.Displaced()
	for _, g := range facts.Groups {
		wiped := slices.ContainsFunc(g.Voters(), func(r health.Replica) bool { return r.Server == m.cfg.Name && r.State == health.Wiped })
		if wiped && !slices.Contains(known, g.Name) {
			return false
		}
	}
	silent := slices.ContainsFunc(servers, func(name string) bool {
		return !slices.ContainsFunc(facts.Servers, func(s health.Server) bool { return s.Name == name && s.Up })
	})
	// The check is conclusive if all servers answered and they know at least one Raft
	// group. If they know no group, they may all have lost their disks. In that case,
	// keep waiting, so that the rest of the cluster has time to contact them.
	return waited || !silent && len(facts.Groups) > 0
}
