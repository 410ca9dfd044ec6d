package plans

import (
	"context"
	"fmt"
	"testing"

	"github.com/meshkv/meshkv/internal/cli/commands"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/testutil/clitest"
)

// The exit codes that the operator acts on, as docs/reference/cli.md lists them.
const (
	codeOK          = 0
	codeError       = 1
	codeUsage       = 2
	codeNotFound    = 3
	codeConflict    = 4
	codeUnavailable = 5
	codeDenied      = 6
	codeTimeout     = 124
)

// A result is the exit code and the output of a command.
type result struct {
	code           int
	stdout, stderr string
}

// err returns nil if the command has succeeded.
func (res result) err() error {
	if res.code == codeOK {
		return nil
	}
	return fmt.Errorf("exit %d: %s", res.code, display.OneLine(res.stderr))
}

// A command is one run of meshkv. The caller may edit the invocation before it calls run
// or start.
type command struct {
	commands.Invocation
	*clitest.Process
	stdout, stderr clitest.Output
}

func newCommand(sys *clitest.System, args ...string) *command {
	c := &command{Process: clitest.NewProcess()}
	c.Invocation = commands.Invocation{Args: args, Env: clitest.Env(), Stdout: &c.stdout, Stderr: &c.stderr, System: sys, Dial: sys.DialNode}
	return c
}

// run runs the command until it exits.
func (c *command) run(ctx context.Context) result {
	code := c.Run(ctx)
	return result{code, c.stdout.String(), c.stderr.String()}
}

// start runs the command in the background, at most until the test ends.
func (c *command) start(t *testing.T) *command {
	c.Start(t, c.Run, &c.stdout, &c.stderr)
	return c
}
