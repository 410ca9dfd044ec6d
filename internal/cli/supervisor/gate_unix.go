//go:build unix

package supervisor

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// gateName is the first argument of a process that acts as a gate.
const gateName = "meshkv-gate"

// A gate holds a command back until the watchdog knows its process group. Otherwise a
// supervisor that is killed right after the fork would leave the command unguarded.
//
// Go cannot pause a child between fork and exec, so the child first executes this
// binary, which waits on a socket and then executes the command. A shell cannot do that
// job, because it changes the environment.
type gate struct {
	path  string   // of the command
	own   int      // this process's end of the socket
	child *os.File // the other end
}

// init runs the child's side of a gate. It is an init function because only those are
// certain to run on the main thread, and the parent-death signal does not survive an exec
// from another thread.
func init() {
	if len(os.Args) < 4 || os.Args[0] != gateName {
		return
	}
	fd, err := strconv.Atoi(os.Args[1])
	if err != nil {
		return
	}
	if fd == syscall.Stdin {
		if fd, err = detachStdin(); err != nil {
			fmt.Fprintln(os.Stderr, "meshkv: redirect the command's input:", err)
			os.Exit(1)
		}
	}
	syscall.CloseOnExec(fd)
	socket := os.NewFile(uintptr(fd), "gate")
	if _, err := socket.Read(make([]byte, 1)); err == nil { // otherwise the supervisor has died
		errno, _ := syscall.Exec(os.Args[2], os.Args[3:], os.Environ()).(syscall.Errno)
		_, _ = socket.Write([]byte{byte(errno)}) // fails only if the supervisor has died
	}
	os.Exit(1)
}

// detachStdin moves the standard input to a new descriptor, and puts the null device in its place.
func detachStdin() (fd int, err error) {
	null, err := os.Open(os.DevNull)
	if err != nil {
		return 0, err
	}
	defer null.Close()
	if fd, err = unix.Dup(syscall.Stdin); err != nil {
		return 0, err
	}
	return fd, unix.Dup2(int(null.Fd()), syscall.Stdin)
}

// newGate changes cmd so that it starts behind a gate. The caller must close the gate.
//
// The child receives the socket as its standard input if cmd has none. Otherwise it inherits the socket
// under the same number, as would any other command that starts before the gate is closed. ExtraFiles
// would overwrite the descriptors that the user passes to the command.
func newGate(cmd *exec.Cmd) (*gate, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	if runtime.GOOS == "linux" {
		self = "/proc/self/exe" // still this binary if an upgrade has replaced the file
	}
	if _, err := os.Stat(self); err != nil {
		return nil, err
	}
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, os.NewSyscallError("socketpair", err)
	}
	g := &gate{path: cmd.Path, own: ends[0], child: os.NewFile(uintptr(ends[1]), "gate")}
	syscall.CloseOnExec(g.own)
	if err := syscall.SetNonblock(g.own, true); err != nil {
		g.close()
		return nil, err
	}
	fd := ends[1]
	if cmd.Stdin == nil {
		syscall.CloseOnExec(fd)
		fd, cmd.Stdin = syscall.Stdin, g.child
	}
	cmd.Path, cmd.Args = self, append([]string{gateName, strconv.Itoa(fd), g.path}, cmd.Args...)
	return g, nil
}

// open lets the command execute.
func (g *gate) open() {
	_, _ = syscall.Write(g.own, []byte{0}) // cannot fail: the socket is empty, and both ends are open
}

// failure returns the reason why the command could not be executed, or nil. Call it after
// the child has exited.
func (g *gate) failure() error {
	var errno [1]byte
	if n, _ := syscall.Read(g.own, errno[:]); n != 1 {
		return nil
	}
	return &os.PathError{Op: "exec", Path: g.path, Err: syscall.Errno(errno[0])}
}

func (g *gate) close() {
	syscall.Close(g.own)
	g.child.Close()
}
