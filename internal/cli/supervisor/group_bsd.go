//go:build unix && !linux

package supervisor

import (
	"errors"
	"syscall"
)

// childAttributes returns attributes that put the child into its own process group.
func childAttributes() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// alive reports whether any process of the group still exists.
func (g *processGroup) alive() bool { return !errors.Is(syscall.Kill(-g.id, 0), syscall.ESRCH) }
