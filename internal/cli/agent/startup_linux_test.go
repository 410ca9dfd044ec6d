package agent

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/node"
)

// The unit's status says what the agent waits for, without the join token.
func TestStatusWhileStarting(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", socket)
	var o Options
	o.setDefaults()
	a := &Agent{settings: Settings{Join: []string{"mkvj_secret@10.0.0.1"}}, log: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if a.openPatiently(ctx, o, func() error { return mesh.ErrNoAddress }) == nil {
		t.Error("got no error")
	}
	systemd.SetDeadline(time.Now().Add(time.Minute))
	for _, want := range []string{"STATUS=waiting for 10.0.0.1 to enroll this node", "STATUS=waiting for a network address: "} {
		b := make([]byte, 1024)
		if n, _, err := systemd.ReadFrom(b); err != nil || !strings.HasPrefix(string(b[:n]), want) {
			t.Fatalf("got %q (%v), want %q", b[:n], err, want)
		}
	}
}

func TestSandboxAdvice(t *testing.T) {
	for want, err := range map[string]error{
		"ReadWritePaths=/mnt/data": fmt.Errorf("%w: %w", node.ErrDataDir, syscall.EROFS),
		"CAP_NET_BIND_SERVICE":     usererr.Usagef("--dns: %w", &net.OpError{Op: "listen", Err: syscall.EACCES}),
	} {
		if got := withSandboxAdvice(err, "/mnt/data"); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
