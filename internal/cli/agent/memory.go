package agent

import (
	"math"
	"os"
	"path"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// parseMaxMemory parses --max-memory into bytes, where 0 means no limit. The default is
// the cgroup limit of the container or service, above which the kernel would kill the
// agent.
func parseMaxMemory(text string) (int64, error) {
	if text == "" {
		if n := containerMemory("/"); n >= minMemory {
			return n, nil
		}
		return 0, nil
	}
	if text == "none" {
		return 0, nil
	}
	n, err := display.ParseSize(text)
	if err != nil || n > 1<<62 {
		return 0, usererr.Usagef("--max-memory %q: write a size such as 512MiB or 2GiB, or 'none'", display.Printable(text))
	}
	if n < minMemory {
		return 0, usererr.Usagef("--max-memory %q: a node needs at least %d MiB, and a number without a unit means bytes; write a size such as 512MiB", display.Printable(text), minMemory>>20)
	}
	return int64(n), nil
}

// minMemory is the lowest accepted memory limit. It is twice what an idle agent uses.
const minMemory = 64 << 20

// setMemoryLimit makes the garbage collector run before the process reaches limit
// bytes. It does nothing if GOMEMLIMIT is set.
func setMemoryLimit(limit int64, lookupEnv func(string) (string, bool)) {
	if _, set := lookupEnv("GOMEMLIMIT"); set {
		return
	}
	if limit <= 0 {
		debug.SetMemoryLimit(math.MaxInt64)
		return
	}
	debug.SetMemoryLimit(runtimeLimit(limit))
}

// residentBinary is about how much of the executable a busy agent has in memory.
const residentBinary = 40 << 20

// runtimeLimit returns the part of limit that the Go runtime may use. It leaves a tenth for memory
// that the runtime does not track, or more if the executable needs that. It leaves at most a sixth,
// because a node accepts data up to three quarters of the limit, and needs space for garbage.
func runtimeLimit(limit int64) int64 {
	return limit - max(limit/10, min(residentBinary, limit/6))
}

// containerMemory returns the lowest memory.max of this process's cgroup (v2) and its
// ancestors, or 0 if there is no limit. root is the file system root, which tests
// override.
func containerMemory(root string) int64 {
	text, err := os.ReadFile(filepath.Join(root, "proc/self/cgroup"))
	if err != nil {
		return 0
	}
	_, group, ok := strings.Cut("\n"+string(text), "\n0::")
	if !ok {
		return 0
	}
	group, _, _ = strings.Cut(group, "\n")
	var least int64
	for dir := path.Clean("/" + group); ; dir = path.Dir(dir) {
		text, _ := os.ReadFile(filepath.Join(root, "sys/fs/cgroup", dir, "memory.max")) // the root cgroup has no such file
		if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 && (least == 0 || n < least) {
			least = n
		}
		if dir == "/" {
			return least
		}
	}
}
