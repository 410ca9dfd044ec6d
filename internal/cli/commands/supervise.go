package commands

import (
	"context"
	"fmt"
	"os"

	"github.com/meshkv/meshkv/internal/cli/supervisor"
)

// supervise runs a command with this process's streams and signals. A nonzero exit code
// becomes a *childExit.
func (a *app) supervise(ctx context.Context, o supervisor.Options) error {
	signals := make(chan os.Signal, 8)
	defer a.signals.divert(signals)()
	o.Stdin, o.Stdout, o.Stderr, o.Signals, o.KillAfter = a.stdin, a.stdout, a.stderr, signals, a.killAfter
	a.queueStderr() // a blocked message would keep the supervisor from terminating the command
	o.Watchdog = func(err error) {
		fmt.Fprintf(a.stderr, "meshkv: the command or its children may keep running if meshkv is killed: %v\n", err)
	}
	code, err := supervisor.Run(ctx, o)
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case code != 0:
		return &childExit{code: code}
	}
	return nil
}
