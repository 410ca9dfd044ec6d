package commands

import (
	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/cli/transfer"
)

// bulkClientFlags is like clientFlags for commands that send many requests. --timeout
// limits each request instead of the whole command.
func (a *app) bulkClientFlags(cmd *cobra.Command) *cobra.Command {
	a.clientFlags(cmd)
	cmd.Flags().Lookup("timeout").Usage = "give up when the node does not answer for this long; 0 never gives up"
	return cmd
}

// transferClient returns a client that prints its messages and progress on stderr.
func (a *app) transferClient() *transfer.Client {
	progress := newStatusLine(a.stderr)
	return &transfer.Client{
		Dialer:   a.dialer(),
		Reporter: bulk.Reporter{Messages: progress, Progress: func(line string) { progress.show(truncateLine(line)) }},
	}
}

// input returns the file with the given name, or stdin if the name is "-".
func (a *app) input(name string) bulk.Input {
	if name == "-" {
		return bulk.Input{Path: name, Reader: a.stdin}
	}
	return bulk.Input{Path: name}
}
