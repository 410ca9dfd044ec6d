//go:build unix

package connlimit

import "syscall"

// Files returns the number of files that this process may open. The Go runtime has raised
// the soft limit to the hard limit at startup.
func Files() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return assumedFiles
	}
	return int(min(limit.Cur, 1<<30))
}
