package node

import (
	"context"
	"testing"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

// VaultOf returns the vault of a secured node.
func VaultOf(n *Node) *vault.Vault { return n.credentials.Vault() }

// CallerOf returns a caller that executes calls on the node with all permissions.
func CallerOf(n *Node) client.Caller { return n.serve.local }

// PeerCount returns the number of peers to which the node has a link.
func PeerCount(n *Node) int { return n.links.Len() }

// SetServes sets whether the node's replica of a keyspace serves reads, to simulate an initial sync.
func SetServes(n *Node, keyspace string, serves bool) {
	n.replicas.Get(keyspace).SetServesForTest(serves)
}

// Revoke revokes the certificate of the named node. n must be a server.
func Revoke(t *testing.T, n *Node, name string) {
	t.Helper()
	if _, err := n.credentials.Vault().Change(func(s *trust.Store, a *trust.Authority) (*trust.Record, error) {
		return s.Revoke(a, trust.AboutNode, name, n.credentials.Vault().Now())
	}); err != nil {
		t.Fatal(err)
	}
}

// WriteRemoval removes a keyspace as version 0.4 does, which only writes the registry entry.
func WriteRemoval(n *Node, keyspace string) error {
	l, _ := n.replicas.Life(keyspace)
	l.Generation, l.Removed = l.Generation+1, true
	return n.registry.Write(keyspace, l)
}

// DeleteClaims performs only the first step of RemoveKeyspace.
func DeleteClaims(n *Node, keyspace string) error {
	return n.registry.DeleteClaims(context.Background(), keyspace)
}

// RecordJoin performs only the first step of JoinKeyspace, which opens no replica.
func RecordJoin(n *Node, keyspace string) error { return n.replicas.Join(keyspace) }

// Verified reports whether the node has its cluster's history.
func Verified(n *Node) bool { return n.replicas.Status(holdings.Catalog).Verified }

// CountClaims returns the number of claims on a keyspace.
func CountClaims(n *Node, keyspace string) int {
	return len(n.registry.Claims(context.Background(), keyspace))
}
