//go:build integration && unix

package commands

import (
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The agent notifies systemd when it is ready and when it stops, and sends watchdog
// keep-alives in between.
func TestUnderServiceManager(t *testing.T) {
	t.Parallel()
	dir, err := os.MkdirTemp("", "notify") // not t.TempDir: socket paths are limited to about 100 bytes
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	socket := filepath.Join(dir, "s")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	manager.SetReadDeadline(time.Now().Add(waitTimeout))
	hears := func(want string) {
		t.Helper()
		for said := make([]byte, 4096); ; {
			n, err := manager.Read(said)
			if err != nil {
				t.Fatalf("systemd was not sent %s: %v", want, err)
			}
			if strings.Contains(string(said[:n]), want) {
				return
			}
		}
	}
	cmd := agentProgram(t, "host-1", t.TempDir())
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+socket, "WATCHDOG_USEC=300000")
	a := startAgentProgram(t, cmd)
	hears("READY=1")
	hears("WATCHDOG=1")
	hears("WATCHDOG=1")
	a.signal(syscall.SIGTERM)
	hears("STOPPING=1") // read before waiting: the agent blocks if unread keep-alives fill the socket's queue
	if r := a.wait(); r.code != codeOK {
		t.Errorf("SIGTERM: code %d", r.code)
	}
}

// An agent that root starts in another user's data directory switches to that user, so
// the files stay usable by that user.
func TestRootBecomesOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("SKIPPED: only root can become another user")
	}
	const nobodyUID = 65534
	dir := t.TempDir()
	for d := dir; d != filepath.Dir(os.TempDir()) && d != "/"; d = filepath.Dir(d) { // make the parent directories accessible to the other user
		if info, err := os.Stat(d); err != nil || info.Mode()&0o001 != 0 {
			continue
		}
		if err := os.Chmod(d, 0o711); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chown(dir, nobodyUID, nobodyUID); err != nil {
		t.Fatal(err)
	}
	a := startAgentProgram(t, agentProgram(t, "host-1", dir))
	if r := a.stopWith(syscall.SIGTERM); r.code != codeOK {
		t.Errorf("SIGTERM: code %d", r.code)
	}
	files := 0
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if info, err := os.Lstat(path); err != nil || info.Sys().(*syscall.Stat_t).Uid != nobodyUID {
			t.Errorf("%s is not the user's", path)
		}
		files++
		return err
	})
	if err != nil || files < 3 {
		t.Errorf("%d files, %v", files, err)
	}
}
