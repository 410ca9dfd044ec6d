package security

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/protocol"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
)

const (
	// renewCheckInterval is how often a node checks whether it needs a new certificate.
	renewCheckInterval = time.Hour
	// renewRetryDelay is the first delay after a failed renewal. It doubles up to renewCheckInterval.
	renewRetryDelay = time.Minute
	// serverPollInterval is how often a renewal checks whether a server has become known.
	serverPollInterval = 200 * time.Millisecond
)

// renewLoop replaces the node's certificate when it is due for renewal, when it names an
// outdated address or host names, and when a new CA takes over.
func (m *Manager) renewLoop(ctx context.Context) {
	addr, _ := netip.ParseAddrPort(m.cluster.Mesh.Addr())
	terms := m.vault.Identity().Terms()
	// Also renew a certificate that was issued while the clock was ahead, so that it no
	// longer has an issue date in the future. This happens only once.
	outdated := terms.Addr != addr.Addr() || peers.Postdated(m.vault.Issued().UnixMilli(), m.vault.Now()) || !slices.Equal(m.certNames(), terms.Names)
	outdated = outdated || m.lacksCertAddr()
	delay, warned, failing := renewRetryDelay, false, false
	for {
		addrChanged := m.cluster.Mesh.AddrChanged()
		if current, _ := netip.ParseAddrPort(m.cluster.Mesh.Addr()); current != addr {
			addr, outdated, delay = current, true, renewRetryDelay
		}
		recordsChanged := m.vault.Changed() // subscribe before reading the records, so that no change is missed
		due, nextCA := m.vault.Identity().Due(m.vault.Now()), m.nextCA()
		if outdated || due || nextCA != nil {
			upgrading := m.dependsOnOldServers() // the last old server may be upgraded during the renewal
			err := m.renew(ctx, addr.Addr(), nextCA)
			if err != nil && !failing {
				delay = renewRetryDelay
			}
			failing = err != nil
			switch {
			case ctx.Err() != nil:
				return
			case err == nil:
				// Assume that the new certificate has the right address, instead of
				// comparing again. Behind NAT, the comparison would always fail,
				// because the certificate has the address that the server saw.
				m.cluster.Logger.Info("certificate renewed", "expires", m.vault.Identity().Expires)
				missing := m.missingNames()
				if len(missing) > 0 && !warned {
					warned = true
					m.cluster.Logger.Warn("the new certificate lacks host names, so clients cannot verify this node under them; the servers must run version 0.6 or later "+
						"with this node's --dns-domain and --datacenter, and the CA's name constraints must allow the names; restart this node after you correct a setting", "names", missing)
				}
				if dropped := m.uncertified(m.opts.CertNames); len(dropped) > 0 && m.vault.Authority() != nil {
					m.cluster.Logger.Warn("the new certificate lacks host names from --cert-names, because the CA's name constraints forbid them; remove the names, or use a CA that allows them", "names", dropped)
				}
				// A member asks again with backoff only while a server may be too old to grant the
				// names. Read the level again, because a node that has just started knew no server.
				if outdated = len(missing) > 0 && (upgrading || m.dependsOnOldServers()); !outdated {
					delay = renewCheckInterval
				}
			case due || nextCA != nil || m.lacksCertAddr():
				outdated = outdated || errors.Is(err, errCertAddrOmitted)
				m.cluster.Logger.Warn("failed to renew this node's certificate; will retry", "expires", m.vault.Identity().Expires, "again_in", delay, "err", err)
			}
		} else {
			delay = renewCheckInterval
		}
		if !m.waitForNextCheck(ctx, delay, recordsChanged, addrChanged, nextCA) {
			return
		}
		delay = backoff.Next(delay, renewRetryDelay, renewCheckInterval)
	}
}

// waitForNextCheck blocks until the delay has passed, the node's address changes, or
// the trust records announce a CA that differs from the argument nextCA. It returns
// false if ctx is done first.
func (m *Manager) waitForNextCheck(ctx context.Context, delay time.Duration, recordsChanged, addrChanged <-chan struct{}, nextCA *x509.Certificate) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-timer.C:
			return true
		case <-addrChanged:
			return true
		case <-recordsChanged:
			recordsChanged = m.vault.Changed()
			if ca := m.nextCA(); ca != nil && (nextCA == nil || !ca.Equal(nextCA)) {
				return true
			}
		}
	}
}

// nextCA returns the CA certificate under which this node must renew its own
// certificate. The result is either the certificate of a new CA, or a longer-lived
// certificate of the current CA. It is nil if neither exists.
func (m *Manager) nextCA() (cert *x509.Certificate) {
	if a := m.vault.Authority(); a != nil && !m.vault.Identity().Knows(a.Hash) { // this server has the new CA's key, but stopped before signing its own certificate with it
		return a.Certificate()
	}
	m.vault.Trust(func(records *trust.Store) { cert = cmp.Or(records.Successor(), records.Extension()) })
	return cert
}

// certNames returns the additional host names for the node's next certificate. It includes the
// shared names up to the certificate's limit of names.
func (m *Manager) certNames() []string {
	names := m.opts.CertNames
	if len(names) == 0 {
		names = m.vault.Identity().Terms().Names
	}
	return trust.AppendNames(names, m.opts.SharedNames...)
}

// missingNames returns the shared names that a renewal should add to the node's certificate.
func (m *Manager) missingNames() []string {
	return slices.DeleteFunc(m.uncertified(m.certNames()), func(name string) bool { return !slices.Contains(m.opts.SharedNames, name) })
}

// uncertified returns those of the names that the node's certificate lacks.
func (m *Manager) uncertified(names []string) []string {
	id := m.vault.Identity()
	certified := append(id.Terms().Names, id.Name, "localhost")
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(certified, name) })
}

// errOldCA indicates that a server still signs with the previous CA.
var errOldCA = errors.New("the server does not have the key of the new CA yet")

// renew replaces the node's certificate. If nextCA is not nil, the new certificate must be
// signed by it. A server that has the right CA key signs locally, and other nodes ask a server.
func (m *Manager) renew(ctx context.Context, addr netip.Addr, nextCA *x509.Certificate) error {
	if own := m.vault.Authority(); own != nil && (nextCA == nil || own.Hash == trust.HashOf(nextCA)) {
		if extension := m.vault.Extension(); extension != nil && extension.Equal(nextCA) {
			if err := m.adoptExtension(own, extension); err != nil {
				return err
			}
		}
		return m.vault.SignFor(addr, m.certNames())
	}
	waiting, cancel := context.WithTimeout(ctx, renewRetryDelay)
	defer cancel()
	for len(m.ServerAddrs()) == 0 { // the node may have just started
		if wait.Sleep(waiting, serverPollInterval) != nil {
			return errors.New("no server is known that could renew the certificate")
		}
	}
	var authorities []*x509.Certificate
	m.vault.Trust(func(records *trust.Store) { authorities = records.Authorities() })
	var fallback *join.Welcome // a certificate from the previous CA; accepted only if the current one is due for renewal
	w, err := requestCertificate(m.ServerAddrs(), func(host string) (*join.Welcome, error) {
		conn, err := m.dialServer(ctx, host)
		if err != nil {
			return nil, err
		}
		w, err := join.RenewNamed(ctx, conn, m.vault.Identity(), authorities, m.vault.Now, m.opts.CertAddr, m.missingNames())
		if err == nil && nextCA != nil && (trust.HashOf(w.Identity.Authority()) != trust.HashOf(nextCA) || w.Identity.Authority().NotAfter.Before(nextCA.NotAfter)) {
			fallback, err = w, errOldCA
		}
		return w, err
	})
	if err != nil && fallback != nil && m.vault.Identity().Due(m.vault.Now()) {
		return errors.Join(m.vault.Renew(fallback), err)
	}
	if err != nil {
		return err
	}
	if err := m.vault.Renew(w); err != nil || !m.lacksCertAddr() {
		return err
	}
	return errCertAddrOmitted
}

var errCertAddrOmitted = setting.Errorf("the server left the address of %s out of the new certificate; start all servers with --allow-cert-addr, and choose an address that no server has", setting.CertAddr)

// lacksCertAddr reports whether the node's certificate is not valid for Options.CertAddr.
func (m *Manager) lacksCertAddr() bool {
	want, terms := m.opts.CertAddr.Unmap(), m.vault.Identity().Terms()
	return want.IsValid() && !want.IsLoopback() && want != terms.Addr && want != terms.MappedAddr
}

// dialServer connects to a server for a renewal. It takes the mesh's route to the server,
// which may lead through a gateway, unless only a redirect has named the server.
func (m *Manager) dialServer(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := m.cluster.Mesh.DialEnrollment(ctx, addr)
	if errors.Is(err, mesh.ErrUnknownMember) {
		return m.opts.dial(ctx, addr)
	}
	return conn, err
}

// adoptExtension switches a server to the longer-lived CA certificate that another server announced.
func (m *Manager) adoptExtension(own *trust.Authority, cert *x509.Certificate) (err error) {
	if !own.Certificate().Equal(cert) {
		if own, err = own.Extend(trust.EncodeCertificates(cert.Raw), m.vault.Now()); err != nil {
			return err
		}
	}
	return m.vault.Extend(own)
}

// dependsOnOldServers reports whether this node gets its certificate from servers that may not know the shared names.
func (m *Manager) dependsOnOldServers() bool {
	return m.vault.Authority() == nil && m.cluster.Directory.Level() < protocol.SharedNames
}
