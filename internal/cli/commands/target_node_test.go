package commands

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// Without --addr, a command picks the local node's address and credentials from the
// environment and the data directory.
func TestResolveAddr(t *testing.T) {
	listening, stale := t.TempDir(), t.TempDir()
	for _, dir := range []string{listening, stale} {
		ln, err := net.Listen("unix", filepath.Join(dir, agent.SocketFile))
		if err != nil {
			t.Fatal(err)
		}
		if dir == stale {
			ln.(*net.UnixListener).SetUnlinkOnClose(false) // leaves a stale socket file, as kill -9 does
			ln.Close()
			continue
		}
		defer ln.Close()
	}
	tokens := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(tokens, []byte("mkvt_file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	socket := remote.UnixScheme + filepath.Join(listening, agent.SocketFile)
	for _, c := range []struct {
		name         string
		given        bool
		env          map[string]string
		dataDir      string // the default data directory
		tokenFile    string
		addr, access string
	}{
		{"no secured node", false, nil, t.TempDir(), "", defaultAPIAddr, ""},
		{"a secured node", false, nil, listening, "", socket, ""},
		{"a stale socket", false, nil, stale, "", defaultAPIAddr, ""},
		{"in another directory", false, map[string]string{dataDirEnv: listening}, stale, "", socket, ""},
		{"not in that directory", false, map[string]string{dataDirEnv: stale}, listening, "", defaultAPIAddr, ""},
		{"an address", true, nil, listening, "", defaultAPIAddr, ""},
		{"an access token", false, map[string]string{accessTokenEnv: " mkvt_env "}, listening, "", "https://127.0.0.1:7951", "mkvt_env"},
		{"an access token in a file", true, map[string]string{accessTokenEnv: "mkvt_env"}, listening, tokens, defaultAPIAddr, "mkvt_file"},
	} {
		a := newApp(nil, nil, nil, func(name string) (string, bool) { v, ok := c.env[name]; return v, ok })
		a.addr, a.dataDir, a.tokenFile = defaultAPIAddr, c.dataDir, c.tokenFile
		if err := a.resolveAddr(c.given); err != nil || a.addr != c.addr || a.accessToken != c.access {
			t.Errorf("%s: got %s, %q, %v; want %s, %q", c.name, a.addr, a.accessToken, err, c.addr, c.access)
		}
	}
}

// A waiting command switches to the node's socket once it appears.
func TestPreferSocketAfterItOpens(t *testing.T) {
	dir := t.TempDir()
	a := newApp(nil, nil, nil, func(string) (string, bool) { return "", false })
	a.addr, a.dataDir = defaultAPIAddr, dir
	if err := a.resolveAddr(false); err != nil || a.addr != defaultAPIAddr {
		t.Fatalf("got %s, %v", a.addr, err)
	}
	ln, err := net.Listen("unix", filepath.Join(dir, agent.SocketFile))
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	if a.preferSocket(); a.addr != remote.UnixScheme+filepath.Join(dir, agent.SocketFile) {
		t.Errorf("got %s", a.addr)
	}
}
