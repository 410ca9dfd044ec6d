// Package commands defines the commands of the meshkv binary.
//
// This package only parses flags and prints results. Simple commands call package
// client directly. The larger ones are implemented in sibling packages:
//
//   - agent: the daemon behind "meshkv agent" and "meshkv dev"
//   - transfer: backup, restore, export, import, rollback and diff
//   - doctor: diagnosis and the debug bundle
//   - demo: the in-process demo cluster
//   - supervisor: the child processes of "meshkv lock" and "meshkv elect"
//
// The commands, their output and their exit codes are described in docs/reference/cli.md.
package commands

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/meshkv/meshkv/internal/cli/packaged"
)

// Main runs the command line of this process, and returns the exit code.
func Main() int {
	a := newApp(os.Stdin, os.Stdout, os.Stderr, os.LookupEnv)
	a.dataDir, a.service = defaultDataDir(), packaged.Default()
	return a.runProcess()
}

// runProcess runs os.Args with signal handling installed, and returns the exit code.
func (a *app) runProcess() int {
	ctx, cancel := context.WithCancelCause(context.Background())
	a.signals.in = make(chan os.Signal, 2)
	signal.Notify(a.signals.in, os.Interrupt, syscall.SIGTERM)
	go a.signals.run(cancel)
	return a.run(ctx, os.Args[1:])
}
