package agent

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestStatusFollowsReadiness(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "s")
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	t.Setenv("NOTIFY_SOCKET", socket)
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		answers := [][]string{{"a", "b"}, nil, nil, {"cut off"}}
		reportReadiness(ctx, func() (reasons []string) {
			if reasons, answers = answers[0], answers[1:]; len(answers) == 0 {
				cancel()
			}
			return reasons
		})
	})
	systemd.SetDeadline(time.Now().Add(time.Minute))
	for _, want := range []string{"STATUS=not ready: a; b", "STATUS=ready", "STATUS=not ready: cut off"} {
		b := make([]byte, 1024)
		if n, _, err := systemd.ReadFrom(b); err != nil || string(b[:n]) != want {
			t.Fatalf("got %q (%v), want %q", b[:n], err, want)
		}
	}
}
