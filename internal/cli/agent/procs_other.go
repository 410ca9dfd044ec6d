//go:build !linux

package agent

// tuneProcs leaves GOMAXPROCS alone.
func tuneProcs(func(string) (string, bool)) {}
