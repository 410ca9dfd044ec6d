//go:build linux

package lossyfs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/meshkv/meshkv/internal/testutil/agents"
)

// ErrUnsupported reports that this machine or user cannot mount a FUSE file system.
var ErrUnsupported = errors.New("cannot mount a FUSE file system here")

// Probe checks the prerequisites of Start. Any error that it returns wraps
// [ErrUnsupported].
func Probe() error {
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	f.Close()
	if os.Geteuid() != 0 {
		return fmt.Errorf("%w: root is required", ErrUnsupported)
	}
	return nil
}

// Build compiles the server, cmd/lossyfs, into dir and returns the path of the binary.
func Build(ctx context.Context, dir string) (string, error) {
	return agents.Build(ctx, dir, agents.BuildOptions{Package: "github.com/meshkv/meshkv/jepsen/lossyfs/cmd/lossyfs"})
}

// A Mount controls a mounted file system. Its methods are safe for concurrent use. A
// process that must stay responsive while the disk is slow should not access the
// mounted files itself.
type Mount struct {
	Dir  string // mount point
	Disk string // backing directory, which holds only durable data

	mu      sync.Mutex // serializes requests
	cmd     *exec.Cmd
	stderr  strings.Builder // read only after cmd has exited
	in      io.WriteCloser
	replies *json.Decoder
	closed  bool
}

// Start runs program, the binary from [Build], to mount a file system on dir that is
// backed by the directory disk. It creates both directories if necessary, and neither
// may contain the other. The existing contents of disk count as durable. Start first
// removes stale mounts left by killed servers.
func Start(program, disk, dir string) (*Mount, error) {
	if err := RemoveLeftovers(); err != nil {
		return nil, err
	}
	for _, d := range []string{disk, dir} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return nil, err
		}
	}
	m := &Mount{Dir: dir, Disk: disk, cmd: exec.Command(program, disk, dir)}
	m.cmd.Stderr = &m.stderr
	m.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that Ctrl-C does not stop the server before its users
	var err error
	if m.in, err = m.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	out, err := m.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	m.replies = json.NewDecoder(out)
	if err := m.cmd.Start(); err != nil {
		return nil, err
	}
	if _, err := m.reply(); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// SetFaults replaces the active faults with f.
func (m *Mount) SetFaults(f Faults) error {
	_, err := m.call(request{Faults: &f})
	return err
}

// PowerLoss discards the data that is not durable and reports what was lost. Processes
// that still use their open files get ESTALE. To simulate a machine crash, kill them
// first.
func (m *Mount) PowerLoss(l Loss) (Lost, error) {
	r, err := m.call(request{Loss: &l})
	return r.Lost, err
}

// Stats returns the current counters.
func (m *Mount) Stats() (Stats, error) {
	r, err := m.call(request{})
	return r.Stats, err
}

func (m *Mount) call(q request) (reply, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return reply{}, os.ErrClosed
	}
	if err := json.NewEncoder(m.in).Encode(q); err != nil {
		return reply{}, fmt.Errorf("send request to the lossyfs server for %s: %w", m.Dir, err)
	}
	return m.reply()
}

func (m *Mount) reply() (r reply, err error) {
	if err := m.replies.Decode(&r); err != nil {
		return r, fmt.Errorf("read reply from the lossyfs server for %s: %w", m.Dir, err)
	}
	if r.Error != "" {
		err = errors.New(r.Error)
	}
	return r, err
}

// Close unmounts the file system. The durable data remains in m.Disk.
func (m *Mount) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return nil
	}
	m.closed = true
	m.in.Close() // the server exits on EOF
	if err := m.cmd.Wait(); err != nil {
		return fmt.Errorf("lossyfs server for %s: %w: %s", m.Dir, err, strings.TrimSpace(m.stderr.String()))
	}
	return nil
}

// RemoveLeftovers unmounts every lossyfs mount whose server process no longer exists.
func RemoveLeftovers() error {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return err
	}
	for _, dir := range deadMounts(string(text), func(pid int) bool { return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }) {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil && !errors.Is(err, syscall.EINVAL) { // EINVAL: another process unmounted it first
			return fmt.Errorf("unmount %s: %w", dir, err)
		}
	}
	return nil
}

// deadMounts parses mountinfo (see proc(5)) and returns the lossyfs mount points whose
// server is dead.
func deadMounts(mountinfo string, dead func(pid int) bool) (dirs []string) {
	for line := range strings.Lines(mountinfo) {
		before, after, _ := strings.Cut(line, " - ")
		at, fs := strings.Fields(before), strings.Fields(after)
		if len(at) < 5 || len(fs) < 2 || fs[0] != "fuse."+fsType {
			continue
		}
		text, ours := strings.CutPrefix(fs[1], fsType+":")
		pid, err := strconv.Atoi(text)
		if ours && err == nil && dead(pid) {
			dirs = append(dirs, unescape(at[4]))
		}
	}
	return dirs
}

// unescape decodes the octal escapes that mountinfo uses for white space and
// backslashes.
func unescape(path string) string {
	for _, c := range []string{" ", "\t", "\n", `\`} {
		path = strings.ReplaceAll(path, fmt.Sprintf(`\%03o`, c[0]), c)
	}
	return path
}
