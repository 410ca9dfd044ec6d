package commands

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/cli/remote"
)

// An Invocation is a command line together with everything that [Main] would take from the
// process. Tests in other packages use it to run commands on a simulated machine. All
// fields except Env and Stdin are required.
type Invocation struct {
	Args           []string
	Env            map[string]string
	Stdin          string
	Stdout, Stderr io.Writer
	System         System
	Dial           remote.DialFunc // connects to a node's API
}

// Run executes the command line, and returns the exit code. To imitate SIGTERM, cancel ctx
// with the cause usererr.ErrInterrupted.
func (in Invocation) Run(ctx context.Context) int {
	a := newApp(strings.NewReader(in.Stdin), in.Stdout, in.Stderr, func(name string) (string, bool) {
		value, ok := in.Env[name]
		return value, ok
	})
	a.sys, a.dial = in.System, in.Dial
	return a.run(ctx, in.Args)
}

// Names returns the names of all commands, such as "keyspace rm", without those that only group others.
func Names() (names []string) {
	a := newApp(strings.NewReader(""), io.Discard, io.Discard, func(string) (string, bool) { return "", false })
	for queue := slices.Clone(a.rootCommand().Commands()); len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		queue = append(queue, cmd.Commands()...)
		if !cmd.HasSubCommands() || cmd.HasAvailableLocalFlags() {
			names = append(names, strings.TrimPrefix(cmd.CommandPath(), "meshkv "))
		}
	}
	return names
}
