package commands

import (
	"context"
	"io"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/remote"
)

// An Invocation is a command line together with everything that [Main] would take from the
// process. Tests in other packages use it to run commands on a simulated machine. All
// fields except Env are required.
type Invocation struct {
	Args           []string
	Env            map[string]string
	Stdout, Stderr io.Writer
	System         System
	Dial           remote.DialFunc // connects to a node's API
}

// Run executes the command line with an empty stdin, and returns the exit code. To imitate
// SIGTERM, cancel ctx with the cause usererr.ErrInterrupted.
func (in Invocation) Run(ctx context.Context) int {
	a := newApp(strings.NewReader(""), in.Stdout, in.Stderr, func(name string) (string, bool) {
		value, ok := in.Env[name]
		return value, ok
	})
	a.sys, a.dial = in.System, in.Dial
	return a.run(ctx, in.Args)
}
