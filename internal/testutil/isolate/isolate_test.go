//go:build linux && integration

package isolate

import (
	"net"
	"os"
	"path/filepath"
	"testing"
)

var preparedDir string

func TestMain(m *testing.M) {
	prepare := func(dir string) error { return os.WriteFile(filepath.Join(dir, "prepared"), nil, 0o600) }
	Main(Options{PIDs: true, Prepare: prepare}, func(dir string) int {
		preparedDir = dir
		return m.Run()
	})
}

func TestInside(t *testing.T) {
	if !Inside() || os.Getpid() != 1 {
		t.Errorf("Inside = %v with PID %d, want true and 1", Inside(), os.Getpid())
	}
	if _, err := os.Stat(filepath.Join(preparedDir, "prepared")); err != nil {
		t.Error(err)
	}
	if files, err := os.ReadDir("/run"); err != nil || len(files) > 0 {
		t.Errorf("/run has %v, %v; want it empty", files, err)
	}
	if lo, err := net.InterfaceByName("lo"); err != nil || lo.Flags&net.FlagUp == 0 {
		t.Errorf("loopback interface = %v, %v; want it up", lo, err)
	}
	if uid, inherited := os.LookupEnv(uidEnv); inherited {
		t.Errorf("descendants would inherit %s=%s", uidEnv, uid)
	}
}
