package mesh

import (
	"context"
	"fmt"

	"github.com/meshkv/meshkv/trust"
)

// Certificate connects to the named member and returns the identity in the certificate
// that it currently presents. The error matches ErrUnknownMember if there is no such
// member.
func (m *Mesh) Certificate(ctx context.Context, name string) (trust.Peer, error) {
	m.mu.Lock()
	addr, err := m.roster.meshAddr(name)
	m.mu.Unlock()
	if err != nil {
		return trust.Peer{}, fmt.Errorf("get the certificate of node %s: %w", name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timings.DialTimeout)
	defer cancel()
	conn, err := m.transport.dial(ctx, addr, anyRoute(name))
	if err != nil {
		return trust.Peer{}, fmt.Errorf("get the certificate of node %s: %w", name, err)
	}
	defer conn.Close()
	peer, ok := peerOf(conn)
	if !ok || !peer.Bears(name) {
		return trust.Peer{}, fmt.Errorf("get the certificate of node %s: %w", name, errPeerAuth)
	}
	return peer, nil
}
