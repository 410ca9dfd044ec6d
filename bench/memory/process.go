package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
)

const mib = 1 << 20

// A process is a server with its own data directory.
type process struct {
	dir string
	cmd *exec.Cmd // nil unless the process is running
}

// start creates the data directory dir and starts the process.
func (p *process) start(dir, binary string, args ...string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	p.dir, p.cmd = dir, cmd
	return nil
}

func (p *process) stop() {
	if p.cmd != nil {
		p.cmd.Process.Kill()
		p.cmd.Wait()
		p.cmd = nil
	}
}

// resident stores the resident memory of the process in to, in MiB. It includes the mapped
// pages of files, such as the binary.
func (p *process) resident(to *float64) error {
	statm, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.cmd.Process.Pid))
	if err != nil {
		return err
	}
	var size, pages int
	if _, err := fmt.Sscan(string(statm), &size, &pages); err != nil {
		return err
	}
	if pages == 0 {
		return fmt.Errorf("%s has exited", p.cmd.Path)
	}
	*to = float64(pages*os.Getpagesize()) / mib
	return nil
}

// diskSpace stores the total size of the files in the data directory in to, in MiB.
func (p *process) diskSpace(to *float64) error {
	*to = 0
	return filepath.WalkDir(p.dir, func(_ string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		if err == nil {
			*to += float64(info.Size()) / mib
		}
		return err
	})
}

// retry calls f until it succeeds, for up to a minute.
func retry(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := f(ctx)
		if err == nil {
			return nil
		}
		if timeout := wait.Sleep(ctx, 50*time.Millisecond); timeout != nil {
			return errors.Join(err, timeout)
		}
	}
}
