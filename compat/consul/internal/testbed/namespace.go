//go:build linux

// Package testbed runs clusters of meshkv or Consul processes for the tests and the
// benchmark of this module. Every node has its own loopback address, and uses the
// default ports.
package testbed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// isolatedEnv marks the process that Isolate started.
const isolatedEnv = "MESHKV_COMPAT_ISOLATED"

// ErrNoNamespace means that this machine does not allow new network namespaces.
var ErrNoNamespace = errors.New("cannot create a network namespace")

// Isolated reports whether this process was started by Isolate.
func Isolated() bool { return os.Getenv(isolatedEnv) != "" }

// Isolate runs this program again in a new network namespace, and returns its exit code.
// Third-party programs then cannot phone home, and the default ports are free. The new
// process must call RaiseLoopback.
func Isolate() (code int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 0, err
	}
	runtime.LockOSThread() // Pdeathsig fires when the parent thread exits
	defer runtime.UnlockOSThread()
	child := exec.Command(self, os.Args[1:]...)
	child.Env = append(os.Environ(), isolatedEnv+"=1", "CHECKPOINT_DISABLE=1")
	child.Stdout, child.Stderr = os.Stdout, os.Stderr
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if uid := os.Geteuid(); uid != 0 {
		child.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		child.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		child.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := child.Start(); err != nil {
		return 0, fmt.Errorf("%w: %w", ErrNoNamespace, err)
	}
	if err = child.Wait(); errors.As(err, new(*exec.ExitError)) {
		return 1, nil
	}
	return 0, err
}

// RaiseLoopback brings up the loopback interface, which is down in a new namespace.
func RaiseLoopback() error {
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
