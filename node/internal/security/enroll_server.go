package security

import (
	"context"
	"crypto/tls"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/audit"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
	"github.com/meshkv/meshkv/trust/vault"
)

const (
	// nameReleaseTimeout is how long an enrollment waits for a running node with the
	// requested name to disappear.
	nameReleaseTimeout = 30 * time.Second
	// namePollInterval is how often an enrollment checks whether the requested name has
	// become free.
	namePollInterval = 100 * time.Millisecond
)

// An enrollment is a trust.JoinProtocol connection that the mesh has accepted.
type enrollment struct {
	ctx  context.Context // the mesh's context for conn
	conn *tls.Conn
	done chan struct{}
}

// AcceptEnrollment implements mesh.Config.Joining. It returns when [Manager.Run] has served conn,
// so the mesh's limit on connections applies.
func (c *Credentials) AcceptEnrollment(ctx context.Context, conn *tls.Conn) {
	e := enrollment{ctx, conn, make(chan struct{})}
	select {
	case c.enrollments <- e:
		<-e.done
	case <-ctx.Done():
	}
}

// serveEnrollments serves the connections of AcceptEnrollment until ctx is done.
func (m *Manager) serveEnrollments(ctx context.Context) {
	var serving sync.WaitGroup
	defer serving.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-m.enrollments:
			serving.Go(func() {
				defer close(e.done)
				m.serveEnrollment(e.ctx, e.conn)
			})
		}
	}
}

// serveEnrollment handles a trust.JoinProtocol connection, on which a machine enrolls or a
// node renews its certificate. It closes conn.
func (m *Manager) serveEnrollment(ctx context.Context, conn *tls.Conn) {
	defer conn.Close()
	serve := join.Serve
	if mesh.IsForwarded(ctx) {
		serve = join.ServeForwarded
	}
	id, err := serve(ctx, conn, enrollmentHost{m.vault, m}, m.vault.Authority(), m.vault.Now())
	event := audit.Event{Time: m.vault.Now(), Client: id.Name, Via: "node", Address: conn.RemoteAddr().String(), Call: "join", Outcome: "done"}
	if id.Name != "" { // a certificate was issued, so log it even if sending it failed
		m.audit.Note(event)
		m.cluster.Logger.Info("certificate issued", "peer", id.Name, "kind", id.Kind.String(), "from", conn.RemoteAddr().String())
	} else if err != nil {
		if revoked := (*join.RevokedNameError)(nil); errors.As(err, &revoked) {
			event.Subject, event.Detail = revoked.Name, "revoked"
		}
		m.audit.Deny(event)
	}
	if err != nil {
		m.cluster.Drops.Add("joining_refused")
		// Log at debug level, because unauthenticated peers can trigger this at will. A
		// legitimate peer reports the error in its own log.
		m.cluster.Logger.Debug("enrollment failed: cannot give a joining or renewing node its certificate", "from", conn.RemoteAddr().String(), "err", err)
	}
}

// enrollmentHost implements join.Host by adding cluster membership to the vault.
type enrollmentHost struct {
	*vault.Vault
	m *Manager
}

// Servers implements join.Host.
func (h enrollmentHost) Servers() []string { return h.m.ServerAddrs() }

// GrantMappedAddr implements the optional method of join.Host. It logs its decision, because
// nothing else records which addresses a node has claimed.
func (h enrollmentHost) GrantMappedAddr(name string, addr netip.Addr) bool {
	granted := h.m.opts.AllowCertAddr && !h.m.isServerAddr(addr)
	h.m.cluster.Logger.Info("certificate requested for an additional address", "peer", name, "addr", addr, "granted", granted)
	return granted
}

// GrantHostName implements the optional method of join.Host.
func (h enrollmentHost) GrantHostName(name string) bool {
	return slices.Contains(h.m.opts.AllowSharedNames, name)
}

// isServerAddr reports whether ip is the address of a server, running or not.
func (m *Manager) isServerAddr(ip netip.Addr) bool {
	matches := func(text string) bool {
		addr, _ := netip.ParseAddrPort(text) // the zero value matches nothing
		return addr.Addr().Unmap() == ip
	}
	for _, member := range m.cluster.Directory.View().Others() {
		if member.IsServer() && !member.Left() && matches(member.Addr) {
			return true
		}
	}
	return matches(m.cluster.Mesh.Addr())
}

// Free implements join.Host.
func (h enrollmentHost) Free(ctx context.Context, name string, kind trust.Kind) error {
	if kind != trust.Server && h.m.isServerName(name) {
		return join.ErrServerName
	}
	ctx, cancel := context.WithTimeout(ctx, nameReleaseTimeout)
	defer cancel()
	for h.m.isRunning(name) {
		if wait.Sleep(ctx, namePollInterval) != nil {
			return join.ErrNameTaken
		}
	}
	return nil
}
