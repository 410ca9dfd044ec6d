package etcd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/meshkv/meshkv/client"
)

// headerState holds the fields of response headers: the cluster and member IDs, and the
// term and revision, which never decrease.
type headerState struct {
	member         uint64
	cluster        atomic.Uint64 // 0 until it is known; see Server.clusterID
	term, revision atomic.Uint64
	used           atomic.Bool // a header was sent since followTerm last refreshed the term
}

// memberID derives an etcd member ID from a node name.
func memberID(name string) uint64 { return xxhash.Sum64String(name) | 1 }

// observeTerm records term if it is higher than the current one.
func (i *headerState) observeTerm(term uint64) { raise(&i.term, term) }

// raise atomically sets v to the maximum of v and n, and returns that.
func raise(v *atomic.Uint64, n uint64) uint64 {
	for {
		have := v.Load()
		if have >= n {
			return have
		}
		if v.CompareAndSwap(have, n) {
			return n
		}
	}
}

// header returns the header of a response at the given revision.
func (s *Server) header(revision uint64) *pb.ResponseHeader {
	raise(&s.ids.revision, revision)
	if !s.ids.used.Load() {
		s.ids.used.Store(true)
	}
	return &pb.ResponseHeader{ClusterId: s.clusterID(), MemberId: s.ids.member, Revision: int64(revision), RaftTerm: s.ids.term.Load()}
}

// latest returns the header for a response that has no revision of its own. The header
// carries the highest revision that this server has reported so far, or the given
// revision if that is higher.
func (s *Server) latest(revision uint64) *pb.ResponseHeader {
	return s.header(raise(&s.ids.revision, max(revision, 1)))
}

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
		name = s.keyspace.Contact().ServersID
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
