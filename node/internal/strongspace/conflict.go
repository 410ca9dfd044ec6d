package strongspace

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/consensus/host"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// Two placement tables can meet in one cluster if a wiped server bootstraps while it is
// isolated, if a server joins with the data directory of another cluster, or if a node
// of a lost cluster returns after that cluster was restored from a backup. To detect
// this, each server advertises the ID of its table in the member directory; that record
// is its claim. From the claims, every node chooses the same table, and ignores the
// entries of all other tables. A server whose table was not chosen is fenced: it is not
// ready, and its replicas serve no client. Fencing deletes nothing, and ends if the
// choice changes. Only a server that heals then discards its table; see split.go.

const (
	// conflictInterval is how often the choice is reevaluated during a conflict.
	conflictInterval = time.Second
)

// chooseTable decides which placement table the cluster uses if there are several. It
// returns the ID of the table with the most servers, or "" if no table has a server. In
// a tie, it prefers a table that no restore has superseded, and then the table that a
// server joined first.
//
// The map claims holds the placement table that each server advertises. A server of an
// older version advertises none, and has a nil claim. It counts for every table whose Raft
// group lists it as a member, according to the map systems.
func chooseTable(claims map[string]*peers.PlacementClaim, systems map[string]host.Entry, superseded map[string]bool) string {
	type support struct {
		id      string
		servers int
		joined  int64
		penalty int // 1 if the placement table is superseded, else 0
	}
	byID := make(map[string]support)
	add := func(id string, joined int64) {
		if had, ok := byID[id]; ok {
			joined = min(joined, had.joined)
		}
		s := support{id: id, servers: byID[id].servers + 1, joined: joined}
		if superseded[id] {
			s.penalty = 1
		}
		byID[id] = s
	}
	for server, claim := range claims {
		if claim != nil && claim.ID != "" {
			add(claim.ID, claim.Joined)
		}
		for id, system := range systems {
			if claim == nil && HasReplica(system, server) {
				add(id, 0)
			}
		}
	}
	if len(byID) == 0 {
		return ""
	}
	return slices.MinFunc(slices.Collect(maps.Values(byID)), func(a, b support) int {
		return cmp.Or(cmp.Compare(b.servers, a.servers), cmp.Compare(a.penalty, b.penalty), cmp.Compare(a.joined, b.joined), cmp.Compare(a.id, b.id))
	}).id
}

// supersededTables returns the IDs of the placement tables that a restore has replaced.
// Table A is superseded if another table was restored or recovered after A's latest
// known event. An event is a server joining A, or a restore or recovery in A.
//
// When the cluster chooses a placement table by its number of servers, the failed
// servers of a superseded table are presumed lost and do not count. Its running servers
// still count, so that a restore into an accidental second table cannot displace a working
// cluster.
func supersededTables(claims map[string]*peers.PlacementClaim) map[string]bool {
	var lastRestore int64
	lastEvent := make(map[string]int64) // by placement table ID
	for _, claim := range claims {
		if claim != nil && claim.ID != "" {
			lastRestore = max(lastRestore, claim.Restored)
			lastEvent[claim.ID] = max(lastEvent[claim.ID], claim.Joined, claim.Restored)
		}
	}
	superseded := make(map[string]bool)
	for id, at := range lastEvent {
		if at < lastRestore {
			superseded[id] = true
		}
	}
	return superseded
}

// tableChoice holds the consequences of choosing a placement table, in case the cluster has
// several. It is safe for concurrent use.
type tableChoice struct {
	fenced  atomic.Bool   // this node is a server whose own placement table is not the chosen one
	changed chan struct{} // capacity 1; asks resolveConflicts to reevaluate the choice

	mu      sync.Mutex // protects ignored
	ignored []string   // servers with other placement tables, sorted
}

// NoteClaim is called with the placement table that a server advertises in the member
// directory. It reevaluates which table this node uses, if the claim could change that
// choice.
func (m *Manager) NoteClaim(claim *peers.PlacementClaim) {
	if claim != nil && claim.ID != "" && claim.ID != m.PlacementID() {
		wait.Notify(m.choice.changed)
	}
}

// Claim returns the description of this server's placement table that the node
// advertises in the member directory. It returns nil if the node is not a server.
func (m *Manager) Claim() *peers.PlacementClaim {
	h := m.host.Load()
	if h == nil {
		return nil
	}
	id, joined := h.Catalog()
	claim := &peers.PlacementClaim{ID: id, Joined: joined.UnixMilli(), Cluster: m.clusterID()}
	if m.heals {
		claim.Healer = h.ReplicaID()
	}
	if m.choice.fenced.Load() {
		claim.Tokens = m.issuedTokens(h)
	}
	// A rebuilt cluster accepts the nodes of its predecessor only if it has the same CA.
	// In an unsecured cluster, a second placement table is always an accident, restored
	// or not. A table that has healed may be empty, so it must supersede no other.
	if m.secured && !m.heals {
		claim.Restored = h.LastRestore().UnixMilli()
	}
	return claim
}

// clusterID returns the ID of this node's cluster, or "" if it knows none yet.
func (m *Manager) clusterID() string {
	if id, ok := m.cfg.Mesh.Cluster(); ok {
		return id.String()
	}
	return ""
}

// claims returns the placement table that each server advertises, for all servers that
// have not left. It includes failed servers, so that neither a partition nor a restart
// changes the choice of table. It excludes servers with another cluster ID that it has never seen. Such
// a server was never a member here: its record was brought in by a node that moved from
// that cluster.
func (m *Manager) claims() map[string]*peers.PlacementClaim {
	claims, cluster := make(map[string]*peers.PlacementClaim), m.clusterID()
	for _, member := range m.cfg.Directory.View().All {
		r := member.Record
		if r == nil || member.Self || member.Left() {
			continue
		}
		foreign := r.Placement != nil && r.Placement.Cluster != "" && r.Placement.Cluster != cluster
		if slices.Contains(r.Roles, peers.ServerRole) && (member.SeenAlive || !foreign) {
			claims[member.Name] = r.Placement
		}
	}
	if own := m.Claim(); own != nil {
		claims[m.cfg.Name] = own
	}
	return claims
}

// dropLostServers deletes from claims the failed servers whose placement table has been
// replaced by a restore.
func (m *Manager) dropLostServers(claims map[string]*peers.PlacementClaim, superseded map[string]bool) {
	view := m.cfg.Directory.View()
	maps.DeleteFunc(claims, func(server string, claim *peers.PlacementClaim) bool {
		return claim != nil && superseded[claim.ID] && !view.Member(server).Alive()
	})
}

// choose decides again which placement table this node uses, and reports whether any
// server advertises a different one.
func (m *Manager) choose() (conflict bool) {
	c, claims := &m.choice, m.claims()
	superseded := supersededTables(claims)
	if len(superseded) > 0 {
		m.dropLostServers(claims, superseded)
	}
	view := m.cfg.Directory.View()
	describe := func(server string) (alive, diskless bool) {
		s := view.Member(server)
		if s.Self {
			return true, m.dataDir == ""
		}
		return s.Alive(), s.Record != nil && s.Record.Diskless
	}
	c.mu.Lock()
	was, systems := m.PlacementID(), m.Systems()
	contenders, heals := healingContenders(claims, systems, describe)
	if !heals {
		contenders = claims
	}
	id := cmp.Or(chooseTable(contenders, systems, superseded), was)
	c.ignored, conflict = nil, len(superseded) > 0 // a lost server may return at any time
	for _, server := range slices.Sorted(maps.Keys(claims)) {
		if claim := claims[server]; claim != nil && claim.ID != "" && claim.ID != id {
			conflict = true
			if alive, _ := describe(server); alive || !heals {
				c.ignored = append(c.ignored, server)
			}
		}
	}
	c.fenced.Store(slices.Contains(c.ignored, m.cfg.Name))
	c.mu.Unlock()
	if id != was {
		if was != "" {
			m.cfg.Logger.Warn("the cluster's servers use another placement table than this node did; forgetting the strong keyspaces of the previous one", "table", id, "previous", was)
			m.losses.add(causeConflict)
		}
		m.switchTable(id)
	}
	return conflict
}

// switchTable replaces the cached entries with those of another placement table.
func (m *Manager) switchTable(id string) {
	for _, name := range m.Switch(id) {
		if r := m.cfg.Replicas.Get(keyspace.MirrorName(name)); r != nil {
			m.cfg.Replicas.ReleaseMirror(r)
		}
	}
}

// resolveConflicts advertises this server's claim and keeps the choice of placement
// table current until ctx is done.
func (m *Manager) resolveConflicts(ctx context.Context) {
	// If this server has not joined a placement table yet, the entries on its disk may
	// be from another cluster. Do not act on them until the member directory has
	// synced, which shows the table that this cluster uses.
	for m.Claim() != nil && m.Claim().ID == "" && m.HasEntries() && !m.cfg.Replicas.Status(holdings.Members).Reconciled() {
		if wait.Sleep(ctx, conflictInterval/10) != nil {
			return
		}
	}
	var advertised peers.PlacementClaim
	var lostSince time.Time
	for again := true; ; {
		if !again {
			select {
			case <-m.choice.changed:
			case <-m.ForeignSeen():
			case <-ctx.Done():
				return
			}
		}
		again = m.choose()
		switch {
		case !m.hasLost():
			lostSince = time.Time{}
		case lostSince.IsZero():
			lostSince = time.Now()
		case time.Since(lostSince) >= rejoinAfter:
			m.rejoin(ctx)
			m.choose()
		}
		m.passEntriesToHost()
		if claim := m.Claim(); claim != nil && !reflect.DeepEqual(*claim, advertised) {
			if err := m.cfg.Directory.Register(ctx); err != nil {
				m.cfg.Logger.Debug("failed to advertise this server's placement table; will retry", "err", err)
				again = true
			} else {
				advertised = *claim
			}
		}
		// The servers' claims and the placement entries arrive independently, so the
		// choice of placement table may still change. Delete the entries of other
		// tables only after the choice has been stable for conflictInterval.
		id := m.PlacementID()
		if !again && !m.SawForeign() && (!m.IsServer() || len(m.ExceededFloors()) == 0) {
			continue
		}
		if wait.Sleep(ctx, conflictInterval) != nil {
			return
		}
		m.ResetForeign()
		again = m.choose() || again
		if m.PlacementID() == id {
			m.evictForeign(ctx)
			again = m.raiseFloors(ctx) || again
		}
	}
}

// evictForeign replaces or deletes the published entries of other placement tables, so
// that nodes that join later do not see them. Only the servers of the chosen table do this.
func (m *Manager) evictForeign(ctx context.Context) {
	claim := m.Claim()
	if claim == nil || claim.ID != m.PlacementID() || m.cfg.Replicas.Status(holdings.Members).Evidence == knowledge.None {
		return
	}
	for _, name := range m.PublishedNames() {
		if _, own := m.Entry(name); !own && m.ReadKey(name).Foreign {
			if _, err := m.cfg.Published.Delete(ctx, name, nil); err != nil {
				m.cfg.Logger.Debug("failed to delete an entry of another placement table", "keyspace", name, "err", err)
			}
		}
	}
	for name, e := range m.Entries() {
		if p := m.ReadKey(name); p.Foreign || p.Newest.Revision == 0 {
			m.overwrite(e)
		}
	}
}

// FencedReason explains why this server's replicas serve no client, if the server is
// fenced because the cluster uses a different placement table. It returns "" if the
// server is not fenced.
func (m *Manager) FencedReason() string {
	if !m.choice.fenced.Load() {
		return ""
	}
	return m.fencedProblem().String()
}

func (m *Manager) fencedProblem() problem.Problem {
	fix := "restart it"
	if m.heals {
		fix = "it joins the other table by itself once a server of that table is running"
	} else if m.dataDir != "" {
		fix = "stop it, move " + filepath.Join(m.dataDir, Dir) + " aside, and start it again"
	}
	return problem.Problem{
		Code:    problem.SecondTable,
		Subject: m.cfg.Name,
		Cause:   "this server has a second placement table of strong keyspaces, from a leftover bootstrap flag or another cluster, and does not serve it",
		Fix:     fix,
	}
}
