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

func lockThread(netns string) (unlock func(), err error) {
	if netns != "" {
		err = errors.New("network namespaces require Linux")
	}
	return func() {}, err
}
