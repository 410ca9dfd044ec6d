package etcd

import (
	"context"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
)

// A localNode is the node that the endpoint runs in. Its methods do no I/O, so they work
// while no server is reachable. *node.Node implements it.
type localNode interface {
	KeepOrderedReplica(keyspace string)
	AfterStrongChange(ctx context.Context, keyspace string, c *client.StrongCall, resume func(revision uint64)) bool
	StrongContact(keyspace string) node.StrongContact
	StrongServers(keyspace string) []string
}

// contact describes the node's contact with the keyspace's servers.
func (s *Server) contact() node.StrongContact {
	if s.node == nil {
		return node.StrongContact{HasLeader: true}
	}
	return s.node.StrongContact(s.opts.Keyspace)
}

// hasLeader reports false if the node knows that it cannot reach a leader.
func (s *Server) hasLeader() bool { return s.contact().HasLeader }

// clusterID returns the cluster ID for response headers. Clients take a new ID to mean
// that they are talking to another store. A cluster that is not secured has no ID of its
// own, and uses that of its servers.
func (s *Server) clusterID() uint64 {
	if id := s.ids.cluster.Load(); id != 0 {
		return id
	}
	return s.refreshClusterID()
}

// refreshClusterID computes the cluster ID, and caches it if it is known.
func (s *Server) refreshClusterID() uint64 {
	name := s.opts.ClusterID
	if name == "" {
		name = s.contact().ServersID
	}
	id := xxhash.Sum64String(name) | 1
	if name != "" {
		s.ids.cluster.Store(id)
	}
	return id
}

// refreshTimeout limits refreshTerm.
const refreshTimeout = 2 * time.Second

// refreshTerm asks the leader for the Raft term, for a response that is not based on a
// reply of the keyspace. If that fails, the last known term stays in use.
func (s *Server) refreshTerm(ctx context.Context) {
	if s.hasLeader() {
		ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
		defer cancel()
		_, _ = s.groupInfo(ctx)
	}
}

// groupInfo returns the status of the keyspace's Raft group, and records it.
func (s *Server) groupInfo(ctx context.Context) (client.StrongInfo, error) {
	info, err := s.opts.Cluster.StrongInfo(ctx, s.opts.Keyspace)
	if err == nil {
		s.ids.observeTerm(info.Term)
		s.lastInfo.Store(&info)
	}
	return info, err
}
