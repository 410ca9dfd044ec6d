package node

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

// Removing or leaving a provisional keyspace takes it off the persisted list.
// Otherwise, a crash that leaves its data in the store would resurrect it as a
// provisional keyspace.
func TestDroppedKeyspaceIsNotProvisional(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(context.Context, *Node) error{
		"removed": func(ctx context.Context, n *Node) error { return n.RemoveKeyspace(ctx, "ks") },
		"left":    func(ctx context.Context, n *Node) error { return n.LeaveKeyspace(ctx, "ks", true) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, network *testnet.Network) {
				dir := t.TempDir()
				n := started(t, network, Config{Name: "n", HTTP: "off", DataDir: dir})
				if _, err := n.replicas.Open("ks"); err != nil {
					t.Fatal(err)
				}
				path := filepath.Join(dir, "early")
				if b, err := os.ReadFile(path); err != nil || strings.TrimSpace(string(b)) != "ks" {
					t.Fatalf("provisional list before: %q, %v; want ks", b, err)
				}
				if err := end(t.Context(), n); err != nil {
					t.Fatal(err)
				}
				if b, err := os.ReadFile(path); err != nil || strings.TrimSpace(string(b)) != "" {
					t.Errorf("provisional list after: %q, %v; want it empty", b, err)
				}
			})
		})
	}
}
