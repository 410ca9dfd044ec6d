//go:build integration && linux

package redis

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// workDirEnv passes workDir to the test binary when it runs again in a network namespace.
const workDirEnv = "MESHKV_COMPAT_DIR"

// workDir holds the meshkv binary, and the servers' data and logs.
var workDir = os.Getenv(workDirEnv)

func TestMain(m *testing.M) {
	var err error
	if workDir == "" {
		err = runIsolated()
	} else if err = raiseLoopback(); err == nil {
		m.Run() // the servers die with this process; see start
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// runIsolated builds meshkv, and runs the tests in a network namespace that has only a
// loopback interface. There they can use fixed ports, and no library can reach the internet.
func runIsolated() error {
	dir, err := os.MkdirTemp("", "meshkv-redis")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := install(filepath.Join(dir, "meshkv")); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
	defer runtime.UnlockOSThread()
	child := exec.Command(self, os.Args[1:]...)
	child.Env = append(os.Environ(), workDirEnv+"="+dir)
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		child.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		child.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		child.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := child.Start(); err != nil {
		fmt.Println("SKIPPED, NOT TESTED: cannot create a network namespace:", err)
		return nil
	}
	if err = child.Wait(); errors.As(err, new(*exec.ExitError)) {
		logs, _ := filepath.Glob(filepath.Join(dir, "*.log"))
		for _, path := range logs {
			text, _ := os.ReadFile(path)
			fmt.Printf("--- end of %s\n%s\n", filepath.Base(path), text[max(len(text)-4096, 0):])
		}
	}
	return err
}

func install(path string) error {
	if binary := os.Getenv("MESHKV"); binary != "" {
		return os.Symlink(binary, path)
	}
	if out, err := exec.Command("go", "-C", "../..", "build", "-o", path, "./cmd/meshkv").CombinedOutput(); err != nil {
		return fmt.Errorf("build meshkv: %w\n%s", err, out)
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
