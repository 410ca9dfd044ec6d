package security

import (
	"context"
	"crypto/tls"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
)

const (
	// lockoutInterval is how often a node that reaches no server checks whether the cluster has a new CA.
	lockoutInterval  = 10 * time.Second
	maxLockoutProbes = 3 // in each interval
)

// watchLockout sets m.lockedOut until ctx is done. A node that was down for a whole rotation of the CA
// never receives its records, and to the mesh, its peers look as if they had failed.
func (m *Manager) watchLockout(ctx context.Context) {
	for wait.Sleep(ctx, lockoutInterval) == nil {
		var servers []*peers.Member
		if len(m.ServerAddrs()) == 0 {
			servers = slices.DeleteFunc(slices.Clone(m.cluster.Directory.View().Others()), func(member *peers.Member) bool { return !member.IsServer() || member.Left() })
			rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
		}
		probed := servers[:min(len(servers), maxLockoutProbes)]
		m.lockedOut.Store(slices.ContainsFunc(probed, func(server *peers.Member) bool { return m.hasLaterCA(ctx, server.Addr) }))
	}
}

// hasLaterCA reports whether the node at addr has a certificate from a successor of this node's CA that this node does not know.
func (m *Manager) hasLaterCA(ctx context.Context, addr string) bool {
	conn, err := m.opts.dial(ctx, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	own := trust.HashOf(m.vault.Identity().Authority())
	secured := tls.Client(conn, trust.JoinToken{Authority: own}.Dial(m.vault.Now)) // it verifies that the chain leads to own
	if secured.HandshakeContext(ctx) != nil {
		return false
	}
	theirs, known := secured.ConnectionState().PeerCertificates[1], false
	m.vault.Trust(func(records *trust.Store) {
		for _, ca := range records.Authorities() {
			known = known || trust.HashOf(ca) == trust.HashOf(theirs)
		}
	})
	return !known
}
