package advice

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A starting node accepts a connection, and can hold it for longer than a command waits.
func TestAdviceForSilentPort(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dialer := remote.Dialer{Addr: ln.Addr().String(), Timeout: 100 * time.Millisecond, Advise: func() string { return "start the node" }}
	err = dialer.Do(t.Context(), nil)
	if got := forConnection(err); !strings.Contains(got, "--startup-wait") {
		t.Errorf("advice for %v: got %q, want it to name --startup-wait", err, got)
	}
	ln.Close()
	_, err = dialer.Connect(t.Context())
	if got := forConnection(err); got != "start the node" {
		t.Errorf("advice for %v: got %q, want only how to start the node", err, got)
	}
}
