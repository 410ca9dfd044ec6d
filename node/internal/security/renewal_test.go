package security

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/trust/vault"
)

// A server that runs for 40 days renews its certificate on day 30.
func TestRunningNodeRenews(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		host := testnet.New(1).Host("a")
		idle := must(mesh.New(mesh.Config{Name: "a", Cluster: t.Name(), Bind: "127.0.0.1:0", Inc: 1, Network: host})) // only provides an address
		defer idle.Close()
		const day = 24 * time.Hour
		m := &Manager{cluster: Cluster{Mesh: idle, Logger: slog.New(slog.DiscardHandler)}, Credentials: &Credentials{vault: must(vault.Begin("", "a", host.IP(), time.Now))}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go m.renewLoop(ctx)
		first := m.vault.Identity()
		synctest.Sleep(30*day - time.Hour)
		if m.vault.Identity() != first {
			t.Error("the certificate was renewed before it was due")
		}
		synctest.Sleep(10 * day)
		if now := m.vault.Identity(); now.Due(time.Now()) || now.Expires.Sub(first.Expires) < 30*day || now.Expires.Sub(first.Expires) > 31*day {
			t.Errorf("after 40 days the certificate expires on %v, the first one on %v", now.Expires, first.Expires)
		}
	})
}
