//go:build !linux

package agent

import "github.com/meshkv/meshkv/internal/cli/packaged"

// CheckReadable checks nothing, because only Linux lets one thread act as another user.
func CheckReadable(paths []string, dataDir string, unit packaged.Unit) (errs []error, fatal bool) {
	return nil, false
}
