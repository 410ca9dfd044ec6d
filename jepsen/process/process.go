//go:build linux

// Package process builds and starts the binaries under test, optionally in network
// namespaces, and ensures that no process or namespace outlives the run.
package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"github.com/meshkv/meshkv/internal/testutil/netlab"
	"github.com/meshkv/meshkv/jepsen/mutants"
	"github.com/vishvananda/netns"
)

// A Starter starts processes that the kernel kills when this process exits, for
// whatever reason. The parent-death signal is tied to the thread that forked, so a
// single locked thread forks all children and runs until Close.
type Starter struct{ forks chan func() }

// NewStarter returns a new Starter. Close it after its processes have exited.
func NewStarter() *Starter {
	s := &Starter{forks: make(chan func())}
	go func() {
		runtime.LockOSThread()
		for f := range s.forks {
			f()
		}
	}()
	return s
}

// Start starts cmd in its own process group, inside the given namespace unless that is
// the zero value.
func (s *Starter) Start(cmd *exec.Cmd, in netlab.Namespace) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	done := make(chan error)
	s.forks <- func() {
		if in.Name == "" {
			done <- cmd.Start()
		} else {
			done <- runInNamespace(in, cmd.Start)
		}
	}
	return <-done
}

// Close terminates the forking thread, which kills any children that are still running.
func (s *Starter) Close() { close(s.forks) }

// runInNamespace runs f on the calling thread in ns, and then restores the thread's
// namespace.
func runInNamespace(ns netlab.Namespace, f func() error) error {
	home, err := netns.Get()
	if err != nil {
		return err
	}
	defer home.Close()
	target, err := netns.GetFromName(ns.Name)
	if err != nil {
		return err
	}
	defer target.Close()
	if err := netns.Set(target); err != nil {
		return err
	}
	return errors.Join(f(), netns.Set(home))
}

// NamePrefix returns the prefix for a run's namespace names: kind followed by the ID of
// this process.
func NamePrefix(kind string) string { return fmt.Sprintf("%s%d-", kind, os.Getpid()) }

// RemoveLeftovers deletes namespaces of the given kind whose creating process no longer
// exists. The processes inside them died with their creator.
func RemoveLeftovers(kind string) error {
	all, err := netlab.Namespaces(kind)
	if err != nil {
		return err
	}
	for _, ns := range all {
		text, _, _ := strings.Cut(strings.TrimPrefix(ns.Name, kind), "-")
		pid, err := strconv.Atoi(text)
		if err != nil {
			continue
		}
		if err := syscall.Kill(pid, 0); errors.Is(err, syscall.ESRCH) {
			if err := ns.Delete(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Build compiles meshkv into dir and returns the path of the binary. If mutant is not
// empty, it names a patch to apply. The flags are passed to go build.
func Build(ctx context.Context, dir, mutant string, flags ...string) (string, error) {
	binary := filepath.Join(dir, "meshkv")
	// Omitting DWARF speeds up the link. Compiler flags stay at their defaults, so that all builds share one cache.
	args := append([]string{"build", "-ldflags=-w", "-o", binary}, flags...)
	if mutant != "" {
		file, err := mutants.Overlay(ctx, mutant, dir)
		if err != nil {
			return "", err
		}
		args = append(args, "-overlay", file)
	}
	cmd := exec.CommandContext(ctx, "go", append(args, "github.com/meshkv/meshkv/cmd/meshkv")...)
	cmd.Env = append(os.Environ(), "GOGC=400") // compiling dominates the cost of a mutant; this trades memory for CPU time
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build meshkv: %w\n%s", err, text)
	}
	return binary, nil
}

// Tail returns the end of a log file, for use in error messages.
func Tail(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	if st, err := f.Stat(); err == nil && st.Size() > 3000 {
		f.Seek(-3000, io.SeekEnd)
	}
	b, _ := io.ReadAll(f)
	return string(b)
}
