//go:build !linux

package agents

import (
	"errors"
	"os"
	"os/exec"
)

// tieToParent does nothing, because only Linux has a parent-death signal.
func tieToParent(*exec.Cmd) {}

func killGroup(p *os.Process) { p.Kill() }

func lockThread(netns string) error {
	if netns != "" {
		return errors.New("network namespaces require Linux")
	}
	return nil
}
