//go:build linux

// Package process starts the programs that a run is about, in network
// namespaces where it has them, so that nothing outlives the run.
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

	"github.com/meshkv/meshkv/examples/overlay/netlab"
	"github.com/meshkv/meshkv/jepsen/mutants"
	"github.com/vishvananda/netns"
)

// A Starter starts processes that are killed when this one ends, however it
// does. The kernel takes the thread that forked for the parent: one thread forks
// all of them and lives until Close.
type Starter struct{ forks chan func() }

// NewStarter makes a Starter, which is to be closed after its processes have ended.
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

// Start starts cmd in a process group of its own, inside the namespace unless
// that has no name.
func (s *Starter) Start(cmd *exec.Cmd, in netlab.Namespace) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	done := make(chan error)
	s.forks <- func() {
		if in.Name == "" {
			done <- cmd.Start()
		} else {
			done <- inside(in, cmd.Start)
		}
	}
	return <-done
}

// Close ends the thread, and with it what it started and still runs.
func (s *Starter) Close() { close(s.forks) }

// inside runs f in ns on the calling thread, which stays where it was.
func inside(ns netlab.Namespace, f func() error) error {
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

// NamePrefix is how the names of a run's namespaces begin: kind, and who made them.
func NamePrefix(kind string) string { return fmt.Sprintf("%s%d-", kind, os.Getpid()) }

// RemoveLeftovers deletes the namespaces of runs of that kind that were killed.
// Their processes died with them.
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

// Build builds meshkv in dir, broken by a patch unless that is empty, with more
// flags for go build, and returns the path of the program.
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

// Tail is the end of a log, for an error that is to say what happened.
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
