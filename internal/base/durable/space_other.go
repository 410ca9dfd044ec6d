//go:build !linux && !darwin && !freebsd && !windows

package durable

// space returns zeros, which mean that the free space is unknown.
func space(string) (free, size int64) { return 0, 0 }
