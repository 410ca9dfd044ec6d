package security

import (
	"context"
	"crypto/tls"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
)

const (
	// A node that reaches no server checks whether the cluster has a new CA, with a delay between these.
	minLockoutDelay, maxLockoutDelay = 10 * time.Second, 10 * time.Minute
	maxLockoutProbes                 = 3 // in each check
)

// watchLockout sets m.lockedOut until ctx is done. A node that was down for a whole rotation of the CA
// never receives its records, and to the mesh, its peers look as if they had failed.
func (m *Manager) watchLockout(ctx context.Context) {
	var delay time.Duration
	var due time.Time
	for wait.Sleep(ctx, minLockoutDelay) == nil {
		switch {
		case len(m.ServerAddrs()) > 0:
			m.lockedOut.Store(false)
			delay, due = 0, time.Time{}
		case !m.lockedOut.Load() && !time.Now().Before(due): // a server audits each probe as a failed join
			servers := slices.DeleteFunc(slices.Clone(m.cluster.Directory.View().Others()), func(member *peers.Member) bool { return !member.IsServer() || member.Left() })
			rand.Shuffle(len(servers), func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
			probed := servers[:min(len(servers), maxLockoutProbes)]
			m.lockedOut.Store(slices.ContainsFunc(probed, func(server *peers.Member) bool { return m.hasLaterCA(ctx, server.Addr) }))
			delay = backoff.Next(delay, minLockoutDelay, maxLockoutDelay)
			due = time.Now().Add(delay)
		}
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
