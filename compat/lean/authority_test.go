//go:build meshkv_lean

package lean

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

func sharedAuthority(t *testing.T) node.Config {
	path := filepath.Join(t.TempDir(), "authority.pem")
	check(os.WriteFile(path, must(must(trust.NewAuthority(7, time.Now())).Encode()), 0o600))
	return node.Config{Name: "n", Authority: path, Bind: "127.0.0.1:0", HTTP: "off", AdminSocket: "off"}
}

func TestSharedAuthoritySecuresClusterWithoutServers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cfg := sharedAuthority(t)
	var all []*node.Node
	for _, cfg.Name = range []string{"a", "b", "c"} {
		cfg.DataDir = t.TempDir()
		check(must(node.Start(ctx, cfg)).Stop(ctx)) // the second start uses the stored certificate
		n := must(node.Start(ctx, cfg))
		defer n.Stop(ctx)
		check(n.WaitReady(ctx))
		all, cfg.Join = append(all, n), []string{n.MeshAddr()}
	}
	must(must(all[2].Keyspace(ctx, "plain")).Put(ctx, "key", []byte("value"), &client.PutOptions{Acks: client.AcksAll}))
	for _, n := range all {
		wantValue(ctx, t, n, "plain", "value")
		if _, err := n.JoinToken(false, time.Hour); err == nil {
			t.Errorf("%s has created a join token, although no server could renew the new node's certificate", n.Name())
		}
		if !n.Secured() || len(n.Warnings()) > 0 {
			t.Errorf("%s: secured: %v, warnings: %q", n.Name(), n.Secured(), n.Warnings())
		}
	}
}

func TestSharedAuthorityDoesNotAbandonRaftState(t *testing.T) {
	cfg := sharedAuthority(t)
	cfg.DataDir = t.TempDir()
	check(os.Mkdir(filepath.Join(cfg.DataDir, "strong"), 0o700))
	_, err := node.Start(t.Context(), cfg)
	wantOmitted(t, err, node.ErrConfig, "meshkv_noserver")
}
