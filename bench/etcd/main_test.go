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

// programs is the directory of those that are built for the tests: meshkv and those of etcd. Data is beside them.
var programs string

// ownNetwork names that directory to the second run of the tests, which has a network of its own.
const ownNetwork = "MESHKV_BENCH_PROGRAMS"

func TestMain(m *testing.M) {
	var again bool
	if programs, again = os.LookupEnv(ownNetwork); again {
		if err := raiseLoopback(); err != nil {
			fmt.Fprintln(os.Stderr, "a loopback of its own:", err)
			os.Exit(1)
		}
		os.Exit(runAll(m))
	}
	code, err := runAlone(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(code)
}

func runAll(m *testing.M) int {
	os.Setenv("PATH", programs+string(filepath.ListSeparator)+os.Getenv("PATH"))
	defer stopAll()
	return m.Run()
}

// runAlone builds the programs, and runs the tests where there is a loopback and nothing else: some programs call their makers, and
// examples of the pages have fixed ports. Where the machine gives no such network, the tests run without those.
func runAlone(m *testing.M) (code int, err error) {
	if programs, err = os.MkdirTemp("", "meshkv-etcd"); err != nil {
		return 0, err
	}
	defer os.RemoveAll(programs)
	if err := build(); err != nil {
		return 0, err
	}
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	runtime.LockOSThread() // Pdeathsig is about the thread
	defer runtime.UnlockOSThread()
	again := exec.Command(self, os.Args[1:]...)
	again.Env = append(os.Environ(), ownNetwork+"="+programs)
	again.Stdout, again.Stderr = os.Stdout, os.Stderr
	again.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		again.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		again.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		again.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := again.Start(); err != nil {
		fmt.Fprintln(os.Stderr, "SKIPPED: tests that need a network of their own:", err)
		return runAll(m), nil
	}
	if err = again.Wait(); errors.As(err, new(*exec.ExitError)) {
		return 1, nil
	}
	return 0, err
}

func build() error {
	meshkv := exec.Command("go", "build", "-o", filepath.Join(programs, "meshkv"), "./cmd/meshkv")
	meshkv.Dir = "../.."
	if out, err := meshkv.CombinedOutput(); err != nil {
		return fmt.Errorf("build meshkv: %w\n%s", err, out)
	}
	for name, pkg := range map[string]string{"etcd": "server", "etcdctl": "etcdctl", "etcdutl": "etcdutl"} {
		pkg = "go.etcd.io/etcd/" + pkg + "/v3"
		out, err := exec.Command("go", "tool", "-n", pkg).Output() // builds it if needed
		if err == nil {
			err = os.Symlink(strings.TrimSpace(string(out)), filepath.Join(programs, name))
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
