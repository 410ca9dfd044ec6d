//go:build !linux

package supervisor

import (
	"os"
	"syscall"
)

// A childTerminal is a stub: only on Linux can the child read from the terminal.
type childTerminal struct{}

func lendTerminal(any, *syscall.SysProcAttr) *childTerminal { return nil }

func (t *childTerminal) reclaim()                  {}
func (t *childTerminal) changed() <-chan os.Signal { return nil }
func (t *childTerminal) followSuspend(int)         {}
