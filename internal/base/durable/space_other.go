//go:build !linux && !darwin && !freebsd && !windows

package durable

// Space returns zeros, which mean that the free space is unknown.
func Space(string) (free, size int64) { return 0, 0 }
