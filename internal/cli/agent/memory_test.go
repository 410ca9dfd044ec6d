package agent

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/meshkv/meshkv/internal/base/usererr"
)

func TestMaxMemory(t *testing.T) {
	for text, want := range map[string]int64{"none": 0, "64MiB": 64 << 20, "2GiB": 2 << 30} {
		if got, err := parseMaxMemory(text); got != want || err != nil {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
	var usage *usererr.UsageError
	for _, text := range []string{"2G", "0", "-1", "1MiB", "much"} {
		if _, err := parseMaxMemory(text); !errors.As(err, &usage) {
			t.Errorf("%q: got %v, want a usage error", text, err)
		}
	}
}

// The lowest limit of the process's cgroup and its ancestors applies.
func TestContainerMemory(t *testing.T) {
	for _, c := range []struct {
		name, group string
		limits      map[string]string // memory.max by cgroup directory
		want        int64
	}{
		{"container", "0::/\n", map[string]string{"": "536870912\n"}, 512 << 20},
		{"no limit", "0::/\n", map[string]string{"": "max\n"}, 0},
		{"service", "0::/system.slice/meshkv.service\n", map[string]string{"system.slice": "2147483648\n", "system.slice/meshkv.service": "1073741824\n"}, 1 << 30},
		{"slice", "0::/system.slice/meshkv.service\n", map[string]string{"system.slice": "1073741824\n", "system.slice/meshkv.service": "max\n"}, 1 << 30},
		{"version 1 beside it", "12:memory:/a\n0::/b\n", map[string]string{"a": "1\n", "b": "1073741824\n"}, 1 << 30},
		{"version 1", "12:memory:/a\n", map[string]string{"a": "1\n"}, 0},
		{"no Linux", "", nil, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			write := func(path, text string) {
				path = filepath.Join(root, path)
				if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if c.group != "" {
				write("proc/self/cgroup", c.group)
			}
			for dir, text := range c.limits {
				write(filepath.Join("sys/fs/cgroup", dir, "memory.max"), text)
			}
			if got := containerMemory(root); got != c.want {
				t.Errorf("got %d, want %d", got, c.want)
			}
		})
	}
}

func TestRuntimeLimitLeavesSpaceForTheBinary(t *testing.T) {
	for limit, want := range map[int64]int64{96: 80, 256: 216, 400: 360, 10_000: 9000} { // in MiB
		if got := runtimeLimit(limit << 20); got != want<<20 {
			t.Errorf("runtimeLimit(%d MiB) = %d MiB, want %d", limit, got>>20, want)
		}
	}
}
