package node_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// signExternally returns a certificate for the CA a with pathlen:0, as a company's root
// CA would issue it.
func signExternally(a *trust.Authority, from, until time.Time) []byte {
	root := &x509.Certificate{Subject: pkix.Name{CommonName: "Example Root"}}
	return trust.EncodeCertificates(must(x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: a.Certificate().Subject, NotBefore: from, NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true, KeyUsage: x509.KeyUsageCertSign,
	}, root, a.Certificate().PublicKey, must(trust.NewKey()))))
}

func writeAuthority(t *testing.T, a *trust.Authority) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "authority.pem")
	if err := os.WriteFile(path, must(a.Encode()), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Restarting one server with a longer-lived CA certificate makes all nodes renew their
// certificates.
func TestExtendedAuthorityReachesAllNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		now := time.Now()
		ca := must(trust.NewAuthority(7, now))
		ca = must(ca.Signed(signExternally(ca, now.AddDate(-1, 0, 0), now.AddDate(0, 3, 0)), now))
		oldFile := writeAuthority(t, ca)
		s1 := cluster.Start(node.Config{Name: "s1", Authority: oldFile, BootstrapServers: []string{"s1"}, CertNames: []string{"meshkv.default.svc"}})
		s2 := cluster.Start(node.Config{Name: "s2", Authority: oldFile, Join: []string{s1.Node.MeshAddr()}})
		token := []string{s1.JoinAddr(false)}
		all := []*nodetest.Machine{s1, s2, startInMemory(cluster, node.Config{Name: "a1", Join: token})}
		nodetest.AwaitReady(t, all...)
		awaitWarningWith(t, all[2], "CA certificate expires on 2000-04-01")

		ca = must(ca.Extend(signExternally(ca, now, now.AddDate(3, 0, 0)), now))
		s1.Config.Authority = writeAuthority(t, ca)
		s1.Restart()
		extended := func(m *nodetest.Machine) bool {
			own := node.VaultOf(m.Node).Identity()
			return own.Authority().Equal(ca.Certificate()) && own.Expires.After(now.AddDate(0, 11, 0))
		}
		for _, m := range all {
			nodetest.Await(t, m.Name()+" has renewed its certificate", func() bool { return extended(m) })
			if w := strings.Join(m.Node.Warnings(), "\n"); strings.Contains(w, "certificate") {
				t.Errorf("%s still warns: %s", m.Name(), w)
			}
		}
		s2.Restart()
		if !extended(s2) || !node.VaultOf(s2.Node).Authority().Certificate().Equal(ca.Certificate()) {
			t.Error("the old file in the configuration of s2 undid the extension")
		}
		if names := node.VaultOf(s1.Node).Identity().Terms().Names; !slices.Equal(names, s1.Config.CertNames) {
			t.Errorf("the certificate of s1 has the names %q, want %q", names, s1.Config.CertNames)
		}
		nodetest.AwaitReady(t, append(all, startInMemory(cluster, node.Config{Name: "a2", Join: token}))...)
	})
}

// A server reissues a self-signed CA certificate that has expired. Older versions
// created such a CA if the clock read 1970.
func TestExpiredSelfSignedAuthorityIsReissued(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		server := cluster.Start(node.Config{Name: "s1", Init: true})
		server.Stop()
		const later = 50 * 365 * 24 * time.Hour
		server.SkewClock(later)
		server.Start()
		agent := cluster.NewMachine(node.Config{Name: "a1", Durability: node.DurabilityMemory, Join: []string{server.JoinAddr(false)}})
		agent.SkewClock(later)
		agent.Start()
		nodetest.AwaitReady(t, server, agent)
	})
}
