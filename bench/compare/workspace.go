package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// A workspace is the temporary directory that holds all files of a comparison,
// including the temporary files of the commands that it runs.
type workspace string

func (w workspace) path(name string) string { return filepath.Join(string(w), name) }

// run executes a command in dir and returns its standard output. The error includes the
// command's standard error. The command has its own process group, which run kills
// before it returns, so the children of an interrupted or crashed command exit too. Agents
// have their own groups, and the kernel kills them with their benchmark.
func (w workspace) run(ctx context.Context, dir, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "TMPDIR="+string(w), "GOBIN="+string(w), "GOWORK=off", "CGO_ENABLED=0")
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.WaitDelay = time.Second // a child of the command may keep the pipes open
	if err := cmd.Start(); err != nil {
		return "", err
	}
	err := cmd.Wait()
	killGroup(cmd.Process.Pid)
	switch {
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case err != nil:
		return "", fmt.Errorf("%s: %w\n%s", filepath.Base(name), err, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), nil
}

// killGroup kills a process group and waits up to two seconds until it is empty, so that
// no process writes to the workspace while it is being removed.
func killGroup(pgid int) {
	for range 200 {
		if syscall.Kill(-pgid, syscall.SIGKILL) != nil {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
