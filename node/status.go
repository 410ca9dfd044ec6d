package node

import (
	"context"
	"net"
	"net/netip"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/api"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/status"
)

// NotReady returns the reasons why the node is not ready, or nothing if it is ready.
//
// A node that has seeds, or remembers members from an earlier run, becomes ready when its
// member list, its replicas and the service catalog have caught up with a peer. It stops
// being ready after 30 s without a link, and keeps serving its stored data. With
// [Config.SelfHeal], it stays ready while its seeds list only itself. A keyspace that
// is created later does not affect readiness, because another member serves its reads until
// its data has arrived. A server that has lost its Raft state is not ready until it votes
// again. Nor is a node that has had to pause replication, because its disk is full or hung.
// A node that is stopping is never ready. See docs/reference/guarantees.md.
func (n *Node) NotReady() []string { return n.status.NotReady() }

// Warnings returns the conditions that need an operator's attention, each with a suggested
// fix. A node with warnings may still be ready. [client.Status.Problems] returns the same
// conditions with the code, the cause and the fix as separate fields.
func (n *Node) Warnings() []string {
	var texts []string
	for _, p := range n.status.Warnings() {
		texts = append(texts, p.String())
	}
	return texts
}

// Health returns the state of the cluster's Raft groups. It queries the servers, and
// never returns a result from before the call. A node that is not a server forwards the
// query to a server. If no answer arrives within a few seconds, the failure tolerance
// is unknown and SafeToStop is false. The caller must not modify the result.
func (n *Node) Health(ctx context.Context) client.Health { return n.health.Health(ctx) }

// meshName returns the advertised host name with the mesh port, or "" if the node advertises no name.
func (n *Node) meshName() string {
	host, _, _ := net.SplitHostPort(n.cfg.Advertise)
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return ""
	}
	return net.JoinHostPort(host, peers.Port(n.MeshAddr()))
}

// Status implements client.Cluster. It includes the result of Health, so it takes
// a second or more while a server does not answer.
func (n *Node) Status(ctx context.Context) (client.Status, error) {
	health := n.Health(ctx) // call Health first because it is slow, and the other fields should be fresh
	s := n.status.Local()
	s.Health, s.FailureTolerance, s.SafeToStop = &health, health.FailureTolerance, health.SafeToStop
	return s, nil
}

// newStatusReporter returns the reporter for this node. clients is nil if the node serves no API.
func (n *Node) newStatusReporter(clients *api.Meter) *status.Reporter {
	return status.New(status.Config{
		Name:         n.cfg.Name,
		Cluster:      n.cfg.Cluster,
		Version:      Version(),
		APIAddr:      n.APIAddr(),
		MeshName:     n.meshName(),
		Started:      n.started,
		Env:          n.env,
		Store:        n.store,
		Writer:       n.writer,
		Mesh:         n.mesh,
		Directory:    n.directory,
		Links:        n.links,
		Seeds:        n.seeds,
		Replicas:     n.replicas,
		Strong:       n.strong,
		Mirrors:      n.mirrors,
		Health:       n.health,
		Reachability: status.NewReachability(n.cfg.Name, n.mesh, n.directory, n.forward, n.log),
		Security:     n.security,
		Services:     n.services,
		Capacity:     n.capacity,
		History:      n.history,
		Sealer:       n.sealer,
		Drops:        &n.drops,
		API:          clients,
		Now:          n.cfg.now,
		Logger:       n.log,
	})
}
