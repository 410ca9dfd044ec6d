package durable

import "syscall"

func space(dir string) (free, size int64) {
	var s syscall.Statfs_t
	if syscall.Statfs(dir, &s) != nil {
		return 0, 0
	}
	unit := int64(s.Frsize) // unit of the block counts; Bsize is only the preferred I/O size
	if unit == 0 {          // some file systems do not report it
		unit = int64(s.Bsize)
	}
	return int64(s.Bavail) * unit, int64(s.Blocks) * unit
}
