//go:build linux

// Package rootless lets the fault tests run without root. [Enter] re-executes the
// program as root in new user, network and mount namespaces, where it can create
// networks without affecting the host. [Probe] reports which kernel features are
// available.
package rootless

import (
	"os"

	"github.com/meshkv/meshkv/internal/testutil/isolate"
)

// Enter must be the first call in main. For root, it does nothing. For other users, it
// re-executes the program in new namespaces and exits with the child's exit code; in
// the child, Enter returns nil. It returns an error if the namespaces cannot be
// created, and the program may then continue without them.
func Enter() error {
	if os.Geteuid() == 0 && !isolate.Inside() {
		return nil
	}
	code, err := isolate.Run(isolate.Options{Mounts: true}, func(string) int { return 0 })
	if err == nil && !isolate.Inside() {
		os.Exit(code)
	}
	return err
}
