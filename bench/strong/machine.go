package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/meshkv/meshkv/bench/internal/measure"
)

func loadAverage() string {
	b, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	return strings.Join(strings.Fields(string(b))[:3], " ")
}

func cpuModel() string {
	b, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return "CPU unknown"
	}
	for line := range strings.Lines(string(b)) {
		if name, model, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
			return strings.TrimSpace(model)
		}
	}
	return "CPU unknown"
}

// requireDisk returns an error if dir is on an in-memory file system, where fsync is
// free.
func requireDisk(dir string) error {
	const tmpfs, ramfs = 0x01021994, 0x858458f6
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return fmt.Errorf("file system of %s: %w", dir, err)
	}
	if t := uint32(st.Type); t == tmpfs || t == ramfs {
		return fmt.Errorf("%s is on an in-memory file system; set TMPDIR to a directory on a disk", dir)
	}
	return nil
}

// probeFsync returns the latencies, in milliseconds, of 200 synced 4 KiB appends.
func probeFsync(dir string) (all []float64, err error) {
	path := filepath.Join(dir, "fsync")
	f, err := os.Create(path)
	if err != nil {
		return nil, fmt.Errorf("probe fsync: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(path)) }()
	block := make([]byte, 4096)
	for range 200 {
		begin := time.Now()
		if _, err := f.Write(block); err != nil {
			return nil, fmt.Errorf("probe fsync: %w", err)
		}
		if err := f.Sync(); err != nil {
			return nil, fmt.Errorf("probe fsync: %w", err)
		}
		all = append(all, measure.Millis(time.Since(begin)))
	}
	return all, nil
}
