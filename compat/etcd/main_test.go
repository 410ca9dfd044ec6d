//go:build integration

package etcd

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// binDir is the temporary directory that holds the meshkv and etcd binaries, and the
// servers' data.
var binDir string

// isolatedEnv is the environment variable that passes binDir to the test binary when it
// is re-executed in its own network namespace.
const isolatedEnv = "MESHKV_BENCH_PROGRAMS"

func TestMain(m *testing.M) {
	var isolated bool
	if binDir, isolated = os.LookupEnv(isolatedEnv); isolated {
		if err := raiseLoopback(); err != nil {
			fmt.Fprintln(os.Stderr, "bring up the loopback interface:", err)
			os.Exit(1)
		}
		os.Exit(runAll(m))
	}
	code, err := runIsolated(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(code)
}

func runAll(m *testing.M) int {
	os.Setenv("PATH", binDir+string(filepath.ListSeparator)+os.Getenv("PATH"))
	defer stopAll()
	return m.Run()
}

// runIsolated builds the binaries and reruns the tests in a network namespace with only
// a loopback interface. Some third-party programs phone home, and the examples in the
// docs use fixed ports. If the namespace cannot be created, the tests run in this
// process, and those that need isolation are skipped.
func runIsolated(m *testing.M) (code int, err error) {
	if binDir, err = os.MkdirTemp("", "meshkv-etcd"); err != nil {
		return 0, err
	}
	defer os.RemoveAll(binDir)
	if err := build(); err != nil {
		return 0, err
	}
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
	defer runtime.UnlockOSThread()
	child := exec.Command(self, os.Args[1:]...)
	child.Env = append(os.Environ(), isolatedEnv+"="+binDir)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		child.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		child.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		child.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := child.Start(); err != nil {
		fmt.Fprintln(os.Stderr, "SKIPPED: tests that need a network namespace:", err)
		return runAll(m), nil
	}
	if err = child.Wait(); errors.As(err, new(*exec.ExitError)) {
		return 1, nil
	}
	return 0, err
}

func build() error {
	meshkv := exec.Command("go", "build", "-o", filepath.Join(binDir, "meshkv"), "./cmd/meshkv")
	meshkv.Dir = "../.."
	if out, err := meshkv.CombinedOutput(); err != nil {
		return fmt.Errorf("build meshkv: %w\n%s", err, out)
	}
	for name, pkg := range map[string]string{"etcd": "server", "etcdctl": "etcdctl", "etcdutl": "etcdutl"} {
		pkg = "go.etcd.io/etcd/" + pkg + "/v3"
		out, err := exec.Command("go", "tool", "-n", pkg).Output() // builds it if needed
		if err == nil {
			err = os.Symlink(strings.TrimSpace(string(out)), filepath.Join(binDir, name))
		}
		if err != nil {
			return fmt.Errorf("build %s: %w", pkg, err)
		}
	}
	return nil
}

func raiseLoopback() error {
	s, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(s)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(s, unix.SIOCSIFFLAGS, lo)
}
