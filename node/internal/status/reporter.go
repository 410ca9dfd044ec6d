package status

import (
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/gossip"
	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/model/participation"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/internal/services"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/capacity"
	"github.com/meshkv/meshkv/node/internal/history"
	"github.com/meshkv/meshkv/node/internal/incarnation"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/readreplica"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/node/internal/security"
	"github.com/meshkv/meshkv/node/internal/strongadmin"
	"github.com/meshkv/meshkv/node/internal/strongspace"
	"github.com/meshkv/meshkv/storage"
)

// Config holds the components on which a Reporter reports.
type Config struct {
	Name     string // name of this node
	Cluster  string // name of the cluster
	Version  string // version of the binary
	APIAddr  string // empty if the API is off
	MeshName string // see client.Status
	Started  time.Time
	Env      *keyspace.Env // source of the current incarnation

	Store  storage.Store
	Writer *storage.Writer // nil if the node persists nothing

	Mesh         *mesh.Mesh
	Directory    *peers.Directory
	Links        *peers.Table
	Seeds        *peers.Seeds
	Replicas     *replicas.Set
	Strong       *strongspace.Manager
	Mirrors      *readreplica.Mirrors
	Health       *strongadmin.HealthMonitor
	Reachability *Reachability
	Security     *security.Manager
	Services     *services.Catalog
	Capacity     *capacity.Monitor
	Sealer       *incarnation.Sealer
	History      *history.Keeper
	Drops        *report.Drops

	// API describes the server for clients. It is nil if there is none.
	API    *api.Meter
	Now    func() time.Time // the node's wall clock
	Logger *slog.Logger
}

// A Reporter describes the state of one node.
type Reporter struct {
	cfg      Config
	farAhead recentGrowth // writes from a clock that is too far ahead, counted by keyspace
	logged   loggedWarnings

	// The number of open file descriptors and their limit, as of the last count by Run.
	openFiles, maxFiles atomic.Int64
}

// New returns a Reporter.
func New(cfg Config) *Reporter { return &Reporter{cfg: cfg} }

// NotReady implements node.Node.NotReady.
func (r *Reporter) NotReady() []string {
	if r.cfg.Replicas.Participant.Step().Obstacle == participation.Stopping {
		return []string{"stopping"}
	}
	if reason := r.cfg.Strong.FencedReason(); reason != "" {
		return []string{reason}
	}
	return append(r.cfg.Replicas.NotReady(r.cfg.Services.State), r.cfg.Health.NotReady()...)
}

// Local returns the node's status without the cluster's health, which would require requests
// to other nodes.
func (r *Reporter) Local() client.Status {
	m, view := r.cfg.Mesh, r.cfg.Directory.View()
	s := client.Status{
		Name:     r.cfg.Name,
		Inc:      r.cfg.Env.Writing().String(),
		Version:  r.cfg.Version,
		MeshAddr: m.Addr(),
		MeshName: r.cfg.MeshName,
		APIAddr:  r.cfg.APIAddr,
		Uptime:   time.Since(r.cfg.Started),
		NotReady: r.NotReady(),
		Members:  make(map[client.MemberStatus]int),
		Drops:    r.Drops(),
		Seeds:    r.cfg.Seeds.Statuses(),
		Speaks:   mesh.LevelVersion(view.Level()),
	}
	s.ClusterName = r.cfg.Cluster
	s.Ready = len(s.NotReady) == 0
	s.Storage, _ = r.Storage()
	for _, member := range view.Listed(time.Now()) {
		s.Members[member.ClientStatus()]++
		if !member.Unmonitored && !member.Left() && member.Level < mesh.LatestLevel() {
			s.Older = append(s.Older, member.Name)
		}
	}
	if id, ok := m.Cluster(); ok {
		s.ClusterID = id.String()
	}
	if id := m.NodeID(); id != 0 {
		s.NodeID = id.String()
	}
	all := r.cfg.Replicas.Keyspaces()
	for _, ks := range all {
		s.Keyspaces = append(s.Keyspaces, ks.Status())
	}
	s.Strong = r.strongStatuses(time.Now())
	s.Links, s.Clock = r.Links(all)
	s.Diagnosis = r.diagnosis()
	for _, p := range s.Diagnosis.Problems {
		s.Warnings, s.Diagnosis.Causes = append(s.Warnings, p.String()), append(s.Diagnosis.Causes, problem.Name(p))
	}
	return s
}

// diagnosis returns the resource usage and other facts that "meshkv doctor" examines.
func (r *Reporter) diagnosis() *client.Diagnosis {
	d := &client.Diagnosis{Problems: r.Warnings(), Time: r.cfg.Now(), Heard: r.cfg.Mesh.Heard(), History: r.cfg.History.Reaches()}
	d.OpenFiles, d.MaxFiles = int(r.openFiles.Load()), int(r.maxFiles.Load())
	d.Memory, d.MaxMemory = r.cfg.Capacity.Memory.InUse(), r.cfg.Capacity.Memory.Limit()
	d.DiskFree, d.DiskSize = r.cfg.Capacity.Disk.Space()
	if v := r.cfg.Security.Vault(); v != nil {
		d.CertificateEnds = v.Identity().Expires
	}
	if r.cfg.API != nil {
		d.Requests, d.RequestTime = r.cfg.API.RequestStats()
	}
	return d
}

// Members returns the members of the cluster, sorted by name.
func (r *Reporter) Members() []client.Member {
	return r.Describe(r.cfg.Directory.View().Listed(time.Now()))
}

// Describe converts members of the directory's view for a client. The result shares no memory with them.
func (r *Reporter) Describe(listed []*peers.Member) (members []client.Member) {
	for _, m := range listed {
		path, _ := r.cfg.Mesh.Member(m.Name)
		var meta map[string]string
		if m.Record != nil {
			meta = maps.Clone(m.Record.Meta)
		}
		var lastSeen time.Time
		if m.Failed() && m.SeenAlive {
			lastSeen = m.Since.Round(0)
		}
		members = append(members, client.Member{
			Name:    m.Name,
			Addr:    m.Addr,
			APIAddr: m.APIAddr,
			Status:  m.ClientStatus(),
			Zone:    m.Zone,
			Roles:   slices.Clone(m.Roles),
			Inc:     m.Inc.String(),
			RTT:     path.RTT,
			Stopped: m.Stopped,
			Self:    m.Self,
			Meta:    meta,

			LastSeen:   lastSeen,
			Connection: connection(path),
			Via:        slices.Clone(path.Via),
		})
	}
	return members
}

func connection(m mesh.Member) client.MemberConnection {
	switch {
	case m.Partial:
		return client.ConnectionGateway
	case len(m.Via) > 0:
		return client.ConnectionRelay
	}
	return ""
}

// Drops returns the counts of dropped items that belong to no keyspace, by reason. They
// include membership messages that the mesh dropped.
func (r *Reporter) Drops() map[string]uint64 {
	all := r.cfg.Drops.Snapshot()
	if n := r.cfg.Mesh.Stats().MessagesDropped; n > 0 {
		if all == nil {
			all = make(map[string]uint64)
		}
		all["membership_queue_full"] = uint64(n)
	}
	return all
}

// Storage describes the store of eventual keyspaces. It returns false if the node persists nothing.
func (r *Reporter) Storage() (client.StorageStatus, bool) {
	if r.cfg.Writer == nil {
		return client.StorageStatus{}, false
	}
	st := r.cfg.Store.Stats()
	backlog, lag := r.cfg.Writer.Backlog()
	return client.StorageStatus{
		Path:     st.Path,
		Bytes:    st.DataBytes + st.LogBytes,
		LogBytes: st.LogBytes,
		Commits:  st.Commits,
		Lag:      lag,
		Backlog:  backlog,
	}, true
}

// Links describes each link, summed over the given keyspaces, and the offset of the peers' clocks.
func (r *Reporter) Links(keyspaces []*keyspace.Keyspace) (links []client.LinkStatus, clock client.ClockStatus) {
	index := make(map[gossip.PeerID]int) // position in links
	for _, p := range r.cfg.Links.All() {
		index[p.ID] = len(links)
		links = append(links, client.LinkStatus{
			Peer:      p.Name(),
			Addr:      p.Link.Addr(),
			RTT:       p.Link.RTT(),
			SentBytes: uint64(p.Link.SentBytes()),
			RecvBytes: uint64(p.Link.RecvBytes()),
			Roles:     make(map[string]int),
		})
	}
	offsets := make(map[gossip.PeerID]time.Duration)
	for _, ks := range keyspaces {
		for _, l := range ks.Links() {
			if l.Heard {
				offsets[l.Peer] = l.ClockOffset
			}
			i, ok := index[l.Peer]
			if !ok {
				continue // the link is being opened or closed
			}
			links[i].Queued += l.QueuedOps
			links[i].QueuedBytes += l.QueuedBytes
			links[i].Roles[l.Role.String()]++
			links[i].InSync += boolToInt(l.InSync)
			links[i].Behind += boolToInt(l.Behind)
			links[i].Sessions += boolToInt(l.Session)
		}
	}
	clock.Neighbours = len(offsets)
	clock.Offset, _ = gossip.ClockOff(slices.Collect(maps.Values(offsets)), keyspace.MaxClockDrift/2)
	return links, clock
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
