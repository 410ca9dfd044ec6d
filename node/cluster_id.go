package node

import (
	"context"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/node/holdings"
)

const (
	// clusterIDPollInterval is how often a node without a cluster ID checks whether it can derive one.
	clusterIDPollInterval = 200 * time.Millisecond
	// clusterIDSyncTimeout is how long a node with peers waits for its member directory
	// to sync before it derives the cluster ID anyway.
	clusterIDSyncTimeout = 30 * time.Second
)

// initClusterID derives the cluster ID, unless this node learns it from a peer first.
//
// The ID is computed from the oldest incarnation (writer ID) in the member directory,
// so all nodes compute the same ID without talking to each other. That matters for
// clusters created by meshkv's first release, which had no cluster IDs: if such a
// cluster is upgraded during a network partition, both sides must pick the same ID.
//
// A secured cluster takes its ID from its certificates instead.
func (n *Node) initClusterID(ctx context.Context) {
	if n.Secured() {
		own := n.credentials.Vault().Identity()
		n.mesh.InitClusterID(mesh.ClusterID{ID: uint32(own.Cluster), Born: uint32(own.Founded().Unix())})
		return
	}
	for {
		if _, known := n.mesh.Cluster(); known {
			return
		}
		if n.canDeriveClusterID(time.Since(n.started)) {
			n.mesh.InitClusterID(mesh.ClusterIDOf(uint64(n.system.Members.OldestWriter())))
			return
		}
		if wait.Sleep(ctx, clusterIDPollInterval) != nil {
			return
		}
	}
}

// canDeriveClusterID reports whether the local member directory is good enough to
// derive the cluster ID from: it has matched any peer's, or there is no peer to ask. Another
// new node is enough, because the IDs of two groups merge when they meet.
func (n *Node) canDeriveClusterID(age time.Duration) bool {
	if n.system.Members.OldestWriter() == 0 {
		return false // this node has not registered itself yet
	}
	if n.links.Len() == 0 {
		return !n.mesh.Seeking()
	}
	return n.replicas.Status(holdings.Members).Evidence != knowledge.None || age >= clusterIDSyncTimeout
}
