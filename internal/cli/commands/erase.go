package commands

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
)

// defaultEraseWait is how long a command waits for the nodes to rewrite their files.
const defaultEraseWait = 2 * time.Minute

func (a *app) eraseCommand() *cobra.Command {
	var status, removed, yes bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "erase KS/KEY | erase KS --removed",
		Short: "Erase a key's past values from the memory and files of every node",
		Long: "Erase a key's past values from every node: from the history, the change feed, the database and log files, read-only replicas,\n" +
			"and the copies of removed keyspaces. The current value stays, so delete or overwrite a secret first. Nodes that are down erase\n" +
			"the values when they return. This takes one exact key, requires admin permission on the keyspace, and in a secured cluster\n" +
			"must be sent to a server.\n\n" +
			"In a strong keyspace, the history of all keys is compacted up to the key's last change. Every node rewrites its database file.\n" +
			"A node with damaged files (damaged-N/) is not done until you delete them. Backups and exports are out of reach.\n\n" +
			"Other keyspaces stay as they are. If one may have a copy, because of a Consul prefix or a restore with --as, a warning names\n" +
			"the command that erases it. With --removed, erase the removed keyspaces named KS, and keep the one that has the name now.\n\n" +
			"The command lists the nodes. If one is not done, the exit code is 5; check again with --status, which also accepts KS alone\n" +
			"after 'keyspace rm --erase' or 'keyspace set --history 0'.",
		Example: "  meshkv del config/password && meshkv erase config/password\n  meshkv erase config/password --status",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, key, _ := strings.Cut(args[0], "/") // unlike keypath.Parse, accept the long keys of strong keyspaces
			if err := keypath.CheckKeyspace(name); err != nil {
				return err
			}
			call := &client.Call{Op: client.OpErase, Keyspace: name, Key: key}
			warning := "This erases the past values of " + args[0] + " from every node, and cannot be undone. In a strong keyspace, it also erases the older history of all keys."
			switch {
			case removed && key != "":
				return usererr.Usagef("--removed erases whole keyspaces, so it takes KS without a key; 'meshkv erase KS/KEY' also reaches the removed keyspaces")
			case status:
				call.Op = client.OpErasure
			case removed:
				call.Op = client.OpEraseRemoved
				warning = "This erases the removed keyspaces named " + name + " from every node, so that they cannot be restored."
			case key == "":
				return usererr.Usagef("%q has no key; use KS/KEY. To erase the past values of all keys, use 'meshkv keyspace set %s --history 0'", args[0], name)
			}
			if err := a.confirmOnTerminal(cmd.Context(), yes || status, warning, name); err != nil {
				return err
			}
			return a.runErasure(cmd.Context(), call, wait)
		},
	}
	cmd.Flags().BoolVar(&status, "status", false, "erase nothing, and report which nodes have finished the last erasure")
	cmd.Flags().BoolVar(&removed, "removed", false, "erase all keys of the removed keyspaces named KS")
	cmd.Flags().DurationVar(&wait, "wait", defaultEraseWait, "how long to wait for the running nodes; the erasure continues afterwards")
	yesFlag(cmd, &yes)
	disableEnv(cmd, "status", "removed", "wait")
	return a.bulkClientFlags(cmd)
}

// runErasure executes a call that returns an erasure, waits for the nodes, and prints the result.
func (a *app) runErasure(ctx context.Context, call *client.Call, wait time.Duration) error {
	conn, closer, err := a.transferClient().Connect(ctx)
	if err != nil {
		return fmt.Errorf("erase: %w", err)
	}
	defer closer.Close()
	e, err := transfer.Erase(ctx, conn, call, wait)
	if err != nil {
		return fmt.Errorf("erase: %w", err)
	}
	switch a.output {
	case formatJSON:
		err = a.printJSON(e)
	case formatRaw:
		_, err = fmt.Fprintln(a.stdout, e.Done())
	default:
		err = display.WriteErasure(a.stdout, e, call.Key)
	}
	for _, c := range e.Copies {
		a.note(display.ErasureCopy(c))
	}
	if err == nil && !e.Done() {
		subject := display.Printable(strings.TrimSuffix(call.Keyspace+"/"+call.Key, "/"))
		return &usererr.Error{Cause: client.ErrUnavailable, Text: fmt.Sprintf("erase: not all nodes are done; the erasure continues, and 'meshkv erase %s --status' reports on it", subject)}
	}
	return err
}
