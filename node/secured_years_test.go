package node

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testnet"
	"github.com/meshkv/meshkv/trust/vault"
)

// TestRunningNodeRenews lets a server run for 40 days: it replaces its certificate on the 30th.
func TestRunningNodeRenews(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, network *testnet.Network) {
		host := network.Host("a")
		m := must(mesh.New(mesh.Config{Name: "a", Cluster: t.Name(), Bind: "127.0.0.1:0", Inc: 1, Network: host})) // for its address; it does not run
		defer m.Close()
		const day = 24 * time.Hour
		n := &Node{security: security{mesh: m, log: slog.New(slog.DiscardHandler), vault: must(vault.Begin("", "a", host.IP(), time.Now))}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go n.security.keepCertificate(ctx)
		first := n.security.vault.Identity()
		time.Sleep(30*day - time.Hour)
		synctest.Wait()
		if n.security.vault.Identity() != first {
			t.Error("the certificate was replaced before its time")
		}
		time.Sleep(10 * day)
		synctest.Wait()
		if now := n.security.vault.Identity(); now.Due(time.Now()) || now.Expires.Sub(first.Expires) < 30*day || now.Expires.Sub(first.Expires) > 31*day {
			t.Errorf("after 40 days the certificate ends on %v, the first one on %v", now.Expires, first.Expires)
		}
	})
}
