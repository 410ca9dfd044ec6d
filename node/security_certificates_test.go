package node_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/join"
	"github.com/meshkv/meshkv/trust/vault"
)

// Trust records reach both a member that is linked when they are created and one that
// is down.
func TestTrustRecordsReachAllNodes(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a", Init: true})
		join := []string{a.JoinAddr(false)}
		b := cluster.Start(node.Config{Name: "b", Join: join})
		c := startInMemory(cluster, node.Config{Name: "c", Join: join})
		knows := func(n *nodetest.Machine, name string) func() bool {
			return func() bool {
				return errors.Is(node.VaultOf(n.Node).Check(trust.ID{Cluster: node.VaultOf(n.Node).ID().Cluster, Kind: trust.Member, Name: name}), trust.ErrRevoked)
			}
		}
		nodetest.Await(t, "b and c have links with a", func() bool { return node.PeerCount(a.Node) == 2 })
		node.Revoke(t, a.Node, "x")
		nodetest.Await(t, "b knows of x", knows(b, "x"))
		nodetest.Await(t, "c knows of x", knows(c, "x"))

		b.Stop()
		node.Revoke(t, a.Node, "y")
		b.Config.Name, b.Config.Join = "", []string{a.Node.MeshAddr()}
		b.Start()
		nodetest.Await(t, "b knows of y", knows(b, "y"))
		nodetest.Await(t, "all have the same records", func() bool {
			return node.VaultOf(b.Node).Digest() == node.VaultOf(a.Node).Digest() && node.VaultOf(c.Node).Digest() == node.VaultOf(a.Node).Digest()
		})
	})
}

// A member and a server whose certificates were issued 31 days ago renew them at
// startup.
func TestCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		old := time.Now().AddDate(0, 0, -31)
		authority := must(trust.NewAuthority(7, old))
		a := cluster.NewMachineOn(cluster.Net.Host("a"), node.Config{DataDir: t.TempDir()})
		b := cluster.NewMachineOn(cluster.Net.Host("b"), node.Config{DataDir: t.TempDir()})
		must(vault.Found(a.Config.DataDir, authority, "a", netip.Addr{}, func() time.Time { return old }))
		must(vault.Keep(b.Config.DataDir, &join.Welcome{
			Identity: must(authority.Node("b", trust.Terms{Kind: trust.Member, Names: []string{"b.example.com"}}, old)),
			Store:    trust.NewStore(authority.Certificate()),
		}, time.Now))
		a.Start()
		b.Config.Join = []string{a.Node.MeshAddr()}
		b.Start()
		for _, n := range []*nodetest.Machine{a, b} {
			nodetest.Await(t, n.Name()+" has a new certificate", func() bool { return !node.VaultOf(n.Node).Identity().Due(time.Now()) })
			stored := must(vault.Open(n.Config.DataDir, time.Now)).Identity()
			if stored.Due(time.Now()) || stored.ID != node.VaultOf(n.Node).ID() || stored.Terms().Addr != n.Host.IP() {
				t.Errorf("stored certificate of %s: ID %v, due %v, address %v; want a renewed one", n.Name(), stored.ID, stored.Due(time.Now()), stored.Terms().Addr)
			}
		}
		if names := node.VaultOf(b.Node).Identity().Terms().Names; len(names) != 1 || names[0] != "b.example.com" {
			t.Errorf("got additional host names %q, want those of the previous certificate", names)
		}
	})
}

// A member gets a shared name at its first start after a server allows it, and gets no other name.
// It does not keep asking a server that refuses. A server keeps its own names.
func TestSharedNames(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		const shared = "consul.service.consul"
		a := cluster.Start(node.Config{Name: "a", Init: true, CertNames: []string{"a.example.com"}})
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.JoinAddr(false)}, SharedNames: []string{"bank.example.com", "not_valid", shared}})
		c := cluster.Start(node.Config{Name: "c", Join: []string{a.JoinAddr(false)}})
		expect := func(m *nodetest.Machine, want string) {
			t.Helper()
			if got := strings.Join(node.VaultOf(m.Node).Identity().Terms().Names, " "); got != want {
				t.Errorf("%s has the names %q, want %q", m.Name(), got, want)
			}
		}
		nodetest.Settle(10 * time.Second)
		expect(b, "")
		first := node.VaultOf(b.Node).Issued()
		nodetest.Settle(3 * time.Minute)
		if last := node.VaultOf(b.Node).Issued(); !last.Equal(first) {
			t.Errorf("b renewed its certificate of %v again at %v", first, last)
		}

		a.Stop()
		a.Config.SharedNames, a.Config.AllowSharedNames = []string{shared}, []string{shared}
		a.Start()
		b.Stop()
		b.Start()
		nodetest.Settle(time.Minute)
		expect(a, "a.example.com "+shared)
		expect(b, shared)
		expect(c, "")
	})
}

// A member gets the address of its port mapping into its certificate only once a server
// allows that, and keeps it when the CA is rotated. It never gets a server's address.
func TestCertAddr(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		mapped := netip.MustParseAddr("2001:db8::7")
		a := cluster.Start(node.Config{Name: "a", Init: true})
		b := cluster.Start(node.Config{Name: "b", Join: []string{a.JoinAddr(false)}, CertAddr: mapped})
		hasBoth := func() bool {
			terms := node.VaultOf(b.Node).Identity().Terms()
			return terms.Addr == b.Host.IP() && terms.MappedAddr == mapped
		}
		if nodetest.Settle(10 * time.Second); hasBoth() {
			t.Fatal("a server without AllowCertAddr has granted the address")
		}
		a.Stop()
		a.Config.CertAddr = mapped
		if err := a.TryStart(); err == nil || !strings.Contains(err.Error(), "Config.CertAddr is only for") {
			t.Fatalf("a server with CertAddr: got %v, want a refusal", err)
		}
		a.Config.CertAddr, a.Config.AllowCertAddr = netip.Addr{}, true
		a.Start()
		nodetest.Settle(time.Minute)
		nodetest.Await(t, "b's certificate has the address", hasBoth)

		other := cluster.Start(node.Config{Name: "other", Join: []string{a.JoinAddr(true)}, AllowCertAddr: true})
		nodetest.AwaitReady(t, a, b, other)
		var impostors []*nodetest.Machine
		for i, server := range []*nodetest.Machine{a, other} {
			impostors = append(impostors, cluster.Start(node.Config{Name: fmt.Sprint("c", i), Join: []string{a.JoinAddr(false)}, CertAddr: server.Host.IP()}))
		}

		if err := node.VaultOf(a.Node).Succeed(false); err != nil {
			t.Fatal(err)
		}
		nodetest.Await(t, "b's certificate from the new CA has the address", func() bool {
			return node.VaultOf(b.Node).Identity().Knows(node.VaultOf(a.Node).Authority().Hash) && hasBoth()
		})
		for _, m := range impostors {
			nodetest.Await(t, m.Config.Name+" has renewed its certificate", func() bool {
				return node.VaultOf(m.Node).Identity().Knows(node.VaultOf(a.Node).Authority().Hash)
			})
			leaf := node.VaultOf(m.Node).Identity().Serve(time.Now).Certificates[0].Leaf
			if leaf.VerifyHostname(m.Config.CertAddr.String()) == nil {
				t.Errorf("%s got a certificate for the server's address %v", m.Config.Name, m.Config.CertAddr)
			}
		}
	})
}

// A member whose certificate has expired fails to start, with an error that names the
// date and the fix. With a join token it enrolls again and keeps its data.
func TestExpiredNodeJoinsAgain(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		a := startInMemory(cluster, node.Config{Name: "a", Init: true})
		withToken := []string{a.JoinAddr(false)}
		b := cluster.Start(node.Config{Name: "b", Join: withToken})
		must(open(t, b, "endpoints").Put(t.Context(), "web", []byte("1"), nil))
		b.Stop()
		authority := node.VaultOf(a.Node).Authority()
		old := must(authority.Node("b", trust.Terms{Kind: trust.Member}, time.Now().AddDate(0, -13, 0)))
		must(vault.Keep(b.Disk.Dir, &join.Welcome{Identity: old, Store: trust.NewStore(authority.Certificate())}, time.Now))

		b.Config.Join = []string{a.Node.MeshAddr()}
		err := b.TryStart()
		for _, text := range []string{"certificate expired on " + old.Expires.UTC().Format(time.DateOnly), "TOKEN@HOST in Config.Join", "meshkv join-token"} {
			if !errors.Is(err, node.ErrNotAdmitted) || !strings.Contains(err.Error(), text) {
				t.Fatalf("got %v, want ErrNotAdmitted with %q", err, text)
			}
		}
		b.Config.Join = withToken
		b.Start()
		if e, err := open(t, b, "endpoints").Get(t.Context(), "web", nil); err != nil || string(e.Value) != "1" || !b.Node.Joined() {
			t.Errorf("with a token: got %q, %v, joined %v", e.Value, err, b.Node.Joined())
		}
		nodetest.Await(t, "b is linked to a", func() bool { return node.PeerCount(a.Node) == 1 })
	})
}

// A revoked server stops because of the revocation, and not because its strong keyspaces
// then lose the mesh.
func TestRevokedServerReportsTheCause(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, cluster *nodetest.Cluster) {
		var fatal atomic.Bool
		observe := func(_ []string, a slog.Attr) slog.Attr {
			if strings.HasPrefix(a.Value.String(), "fatal error") {
				fatal.Store(true)
			}
			return a
		}
		servers := cluster.Form(nodetest.Shape{Servers: 3, Secured: true, Configure: func(cfg *node.Config) {
			cfg.Logger = slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: observe}))
		}})
		node.Revoke(t, servers[0].Node, "s3")
		nodetest.Await(t, "s3 stops", func() bool { return !servers[2].Running() })
		if err := servers[2].Node.Err(); !errors.Is(err, node.ErrNotAdmitted) {
			t.Errorf("s3 stopped with %v, want ErrNotAdmitted", err)
		}
		if fatal.Load() {
			t.Error("s3 logged a fatal error of its strong keyspaces")
		}
	})
}
