package security

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/setting"
	"github.com/meshkv/meshkv/node/internal/peers"
	"github.com/meshkv/meshkv/node/internal/report"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

const (
	// discoveryPeriod is how long a node with an empty disk waits for the members of an
	// existing cluster to reconnect. They redial a failed member every 2 s.
	discoveryPeriod = 3 * time.Second
	// maxDiscoveryConns limits how many incoming connections are examined concurrently.
	maxDiscoveryConns = 16
)

// createCA creates the cluster's CA and this server's certificate. If the data directory
// belongs to an unsecured cluster, that cluster keeps its ID.
func createCA(o Options) (*vault.Vault, error) {
	if o.DataDir == "" {
		return vault.Begin("", o.Name, netip.Addr{}, o.Now)
	}
	cluster, hadPeers, err := mesh.ReadClusterID(o.IdentityPath)
	if err != nil {
		return nil, err
	}
	if cluster == (mesh.ClusterID{}) {
		return vault.Begin(o.DataDir, o.Name, netip.Addr{}, o.Now)
	}
	authority, err := trust.NewAuthority(trust.ClusterID(cluster.ID), time.Unix(int64(cluster.Born), 0))
	if err == nil { // the cluster's creation date may be long ago or wrong, so make the CA valid from now
		authority, err = authority.Reissue(o.Now())
	}
	if err != nil {
		return nil, err
	}
	if hadPeers {
		// The cluster existed before it was secured, so a peer may already have
		// bootstrapped the strong keyspaces. Use vault.Found, which does not mark this
		// node as the first server.
		return vault.Found(o.DataDir, authority, o.Name, netip.Addr{}, o.Now)
	}
	return vault.BeginWith(o.DataDir, authority, o.Name, netip.Addr{}, o.Now)
}

// checkNoCluster returns an error if a secured cluster already exists: one of its nodes
// answers at a join address, or connects to the mesh port within discoveryPeriod. It
// runs before the Init option creates a CA, because Init may be left over in the
// configuration of a node that has lost its disk.
//
// These connections are not authenticated, so they can only stop the creation of a CA,
// and are not trusted for anything else.
func (o Options) checkNoCluster(ctx context.Context) error {
	search, cancel := context.WithTimeout(ctx, discoveryPeriod)
	defer cancel()
	found := make(chan string, 1)
	addEvidence := func(evidence string) {
		select {
		case found <- evidence:
		default:
		}
		cancel()
	}
	var work sync.WaitGroup
	if peers.Port(o.Bind) != "0" {
		work.Go(func() { o.listenForMembers(search, addEvidence) })
	}
	for _, addr := range o.Join {
		work.Go(func() {
			if o.answersWithTLS(search, addr) {
				addEvidence("its node at " + addr + " answers")
			}
		})
	}
	work.Wait()
	select {
	case evidence := <-found:
		return setting.Errorf("%w: %s would create a second CA: a secured cluster exists, and %s; replace %s with %s ('meshkv join-token --server' prints a join token on a server), "+
			"or, to create a separate cluster, use another %s address and no %s", report.ErrConfig, setting.Init, evidence, setting.Init, setting.JoinToken, setting.Bind, setting.Join)
	default:
		return context.Cause(ctx)
	}
}

// listenForMembers accepts connections on the mesh port until ctx is done, and
// reports those from members of a secured cluster.
func (o Options) listenForMembers(ctx context.Context, addEvidence func(evidence string)) {
	listen := func(addr string) (net.Listener, error) { return new(net.ListenConfig).Listen(ctx, "tcp", addr) }
	if o.Network != nil {
		listen = o.Network.ListenTCP
	}
	l, err := listen(o.Bind)
	if err != nil {
		return // ignore the error: the mesh will bind the same address and report it
	}
	o.Logger.Info("checking that no cluster exists before creating a CA", "for", discoveryPeriod)
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() {
		<-ctx.Done()
		l.Close()
	})
	permits := make(chan struct{}, maxDiscoveryConns)
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		permits <- struct{}{} // does not block after ctx is done, because all handshakes then end and free their permits
		work.Go(func() {
			defer func() { <-permits }()
			defer conn.Close()
			if offersMeshProtocol(ctx, conn) {
				from, _, _ := net.SplitHostPort(conn.RemoteAddr().String())
				addEvidence("its node at " + from + " expects a member at this address")
			}
		})
	}
}

// offersMeshProtocol reports whether the client on conn starts the TLS handshake of a member.
func offersMeshProtocol(ctx context.Context, conn net.Conn) (member bool) {
	_ = tls.Server(conn, &tls.Config{ // the handshake fails on purpose; only the ClientHello is needed
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			member = slices.Contains(hello.SupportedProtos, trust.Protocol)
			return nil, errors.New("this node has no certificate yet")
		},
	}).HandshakeContext(ctx)
	return member
}

// answersWithTLS reports whether the node at addr presents a certificate.
func (o Options) answersWithTLS(ctx context.Context, addr string) bool {
	conn, err := o.dial(ctx, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	err = tls.Client(conn, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: "meshkv", RootCAs: x509.NewCertPool(),
		NextProtos: []string{trust.JoinProtocol}, // with trust.Protocol, a node that dials itself would mistake itself for an existing member
	}).HandshakeContext(ctx)
	var unverified *tls.CertificateVerificationError
	return errors.As(err, &unverified)
}
