//go:build linux

// Package isolate re-executes the running program, typically a test binary, in new Linux
// namespaces.
//
// The new network namespace has only a loopback interface, so fixed ports are free and
// third-party programs cannot reach the internet. A user other than root also gets a user
// namespace, in which the program is root.
package isolate

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrUnsupported reports that this machine or user cannot create the namespaces.
var ErrUnsupported = errors.New("cannot create namespaces")

// Options configure [Run].
type Options struct {
	// Mounts adds a mount namespace with an empty /run, where the program can create named
	// network namespaces that the host does not see.
	Mounts bool
	// PIDs implies Mounts, and makes the program the first process of a PID namespace. When
	// it exits, the kernel kills all of its descendants.
	PIDs bool
	// Optional runs main in the original process if the namespaces cannot be created.
	Optional bool
	// Prepare, if not nil, runs first, in the original process, which has network access.
	// It can build binaries into dir, and set environment variables for main. The temporary
	// directory dir is removed after main has returned.
	Prepare func(dir string) error
	// Cleanup, if not nil, runs last, in the original process, unless Prepare has failed.
	Cleanup func()
}

// The environment of the re-executed process.
const (
	uidEnv = "MESH_ISOLATED_UID" // the original user ID
	dirEnv = "MESH_ISOLATED_DIR" // the argument of Options.Prepare
)

// outerUID is read once, because Run removes it from the environment.
var outerUID = os.Getenv(uidEnv)

// Inside reports whether this is the re-executed process.
func Inside() bool { return outerUID != "" }

// OuterUID returns the user ID of the original process, or "" unless [Inside] is true.
func OuterUID() string { return outerUID }

// Run calls main in new namespaces, and returns its exit code. It must be the first call
// in func main or TestMain, because it starts the program again with the same arguments
// and forwards SIGINT and SIGTERM to it. In that second process, Run sets up the
// namespaces and calls main, with the directory of Options.Prepare if there is one.
//
// The error matches [ErrUnsupported] if the namespaces cannot be created or set up.
func Run(o Options, main func(dir string) int) (code int, err error) {
	o.Mounts = o.Mounts || o.PIDs
	if Inside() {
		os.Unsetenv(uidEnv) // a descendant that calls Run needs namespaces of its own
		if err := setUp(o); err != nil {
			return 1, fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
		return main(os.Getenv(dirEnv)), nil
	}
	var dir string
	if o.Prepare != nil {
		if dir, err = os.MkdirTemp("", "meshkv-"); err != nil {
			return 1, err
		}
		defer os.RemoveAll(dir)
		if err := o.Prepare(dir); err != nil {
			return 1, err
		}
	}
	if o.Cleanup != nil {
		defer o.Cleanup()
	}
	code, err = reexecute(o, dir)
	if o.Optional && errors.Is(err, ErrUnsupported) {
		fmt.Fprintln(os.Stderr, "SKIPPED: tests that need a network namespace:", err)
		return main(dir), nil
	}
	return code, err
}

// Main is [Run] for TestMain: it exits with the code that main returns. If the namespaces
// cannot be created, it reports that the tests were skipped, and exits with code 0.
func Main(o Options, main func(dir string) int) {
	code, err := Run(o, main)
	if errors.Is(err, ErrUnsupported) {
		fmt.Println("SKIPPED, NOT TESTED:", err)
		code = 0
	} else if err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(code)
}

// reexecute runs this program in new namespaces, and returns its exit code as a shell would.
func reexecute(o Options, dir string) (code int, err error) {
	self, err := os.Executable()
	if err != nil {
		return 1, err
	}
	cmd := exec.Command(self)
	cmd.Args = os.Args
	cmd.Env = append(os.Environ(), uidEnv+"="+strconv.Itoa(os.Geteuid()), dirEnv+"="+dir)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	attr := &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if o.Mounts {
		attr.Cloneflags |= unix.CLONE_NEWNS
	}
	if o.PIDs {
		attr.Cloneflags |= unix.CLONE_NEWPID
	}
	if uid := os.Geteuid(); uid != 0 {
		attr.Cloneflags |= unix.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{HostID: uid, Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	cmd.SysProcAttr = attr

	signals := make(chan os.Signal, 4)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	defer signal.Stop(signals)
	// The child stays in this process group, unlike one of package agents, so that it can
	// use the terminal. Pdeathsig fires when the forking thread exits.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return 1, fmt.Errorf("%w as user %d: %w", ErrUnsupported, os.Geteuid(), err)
	}
	exited := make(chan error)
	go func() { exited <- cmd.Wait() }()
	for {
		select {
		case s := <-signals:
			cmd.Process.Signal(s) // fails only if the child has exited
		case err := <-exited:
			if cmd.ProcessState == nil {
				return 1, err
			}
			if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
				return 128 + int(status.Signal()), nil
			}
			return cmd.ProcessState.ExitCode(), nil
		}
	}
}

// setUp prepares the new namespaces from inside.
func setUp(o Options) error {
	if o.Mounts {
		if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil {
			return fmt.Errorf("stop mount propagation: %w", err)
		}
		if err := unix.Mount("tmpfs", "/run", "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755"); err != nil {
			return fmt.Errorf("mount a private /run: %w", err)
		}
	}
	if o.PIDs {
		if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
			return fmt.Errorf("mount /proc: %w", err)
		}
	}
	if err := raiseLoopback(); err != nil {
		return fmt.Errorf("bring up the loopback interface: %w", err)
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
