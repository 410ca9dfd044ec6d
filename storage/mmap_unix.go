//go:build unix

package storage

import (
	"fmt"
	"math"
	"os"
	"syscall"
)

// mapFile maps the file read-only. The caller must call unmapFile. Reading the mapping
// may cause a memory fault.
func mapFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() > math.MaxInt {
		return nil, fmt.Errorf("%s is too large to be read by a 32-bit process", path)
	}
	return syscall.Mmap(int(f.Fd()), 0, int(info.Size()), syscall.PROT_READ, syscall.MAP_SHARED)
}

func unmapFile(data []byte) error { return syscall.Munmap(data) }
