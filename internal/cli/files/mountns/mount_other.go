//go:build !linux

package mountns

import (
	"errors"
	"os/exec"
)

// Wrap makes cmd fail, because only Linux has mount namespaces.
func Wrap(cmd *exec.Cmd, _, _ string) { cmd.Err = errors.New("this requires Linux") }
