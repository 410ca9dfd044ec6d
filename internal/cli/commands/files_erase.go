package commands

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/files"
	"github.com/meshkv/meshkv/internal/cli/files/plan"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
)

func filesPruneCommand(a *app) *cobra.Command {
	var keep int
	var yes bool
	cmd := &cobra.Command{
		Use:   "prune KS/NAME",
		Short: "Delete old pushes to free memory",
		Long: "Delete the old pushes of a directory from the memory of every node. The current push stays, as do staged pushes and\n" +
			"those that a host runs or that a recent erasure has made. No rollback can return to a deleted push.\n\n-o json prints the fields pushes and bytes.",
		Example: "  meshkv files prune deploy/geoip --keep 2",
		Args:    exactArgs("KS/NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if keep < 1 {
				return usererr.Usagef("--keep must be at least 1")
			}
			return a.withFiles(cmd.Context(), args[0], func(store *files.Store, _ remote.Node) error {
				if err := a.confirmOnTerminal(cmd.Context(), yes, "This deletes the old pushes of "+args[0]+", so no rollback can return to them.", "yes"); err != nil {
					return err
				}
				freed, err := store.Prune(cmd.Context(), keep)
				if err != nil {
					return err
				}
				return a.printDone(freed, strconv.Itoa(freed.Pushes), fmt.Sprintf("deleted %d of the pushes, and freed %s", freed.Pushes, display.Size(freed.Bytes)))
			})
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 1, "how many different versions of the directory to keep, including the current one")
	yesFlag(cmd, &yes)
	disableEnv(cmd, "keep")
	return a.clientFlagsWithTimeout(cmd, 10*time.Second, filesTimeoutUsage)
}

func filesEraseCommand(a *app) *cobra.Command {
	var yes bool
	o := files.PublishOptions{Progress: func(line string) { a.note(line) }}
	cmd := &cobra.Command{
		Use:   "erase KS/NAME PATH",
		Short: "Erase a file from all pushes, hosts and nodes",
		Long: "Push the current files without PATH, which is a file or a subdirectory. Then remove PATH from all earlier pushes, which\n" +
			"get new IDs, and erase its contents from every node as 'meshkv erase' does. This requires admin permission on the\n" +
			"keyspace, and in a secured cluster must be sent to a server. Backups and exports are out of reach.\n\n" +
			"If a host or node is not done, the exit code is 5, and it catches up when it returns. Repeat the command when\n" +
			"a node is back, because it may have a push that the others have missed.\n" +
			"-o json prints the fields push, rewritten, pending_hosts and pending_nodes.",
		Example: "  meshkv files erase deploy/nginx .env",
		Args:    exactArgs("KS/NAME", "PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			name := path.Clean(args[1])
			if err := plan.CheckPath(name); err != nil {
				return usererr.Advised(usererr.Usagef("%w; give PATH relative to the pushed directory", err))
			} else if o.Wait <= 0 {
				return usererr.Usagef("--wait must be positive")
			}
			if err := a.confirmOnTerminal(cmd.Context(), yes, "This erases "+name+" from every push and host of "+args[0]+", and cannot be undone.", "yes"); err != nil {
				return err
			}
			return eraseFile(cmd.Context(), a, args[0], name, o)
		},
	}
	cmd.Flags().DurationVar(&o.Wait, "wait", defaultEraseWait, "how long to wait for the hosts, and then for the running nodes")
	yesFlag(cmd, &yes)
	disableEnv(cmd, "wait")
	return a.clientFlagsWithTimeout(cmd, 10*time.Second, filesTimeoutUsage)
}

type filesErasedJSON struct {
	Push         string   `json:"push,omitempty"`
	Rewritten    int      `json:"rewritten"`
	PendingHosts []string `json:"pending_hosts,omitempty"`
	PendingNodes []string `json:"pending_nodes,omitempty"`
}

func eraseFile(ctx context.Context, a *app, directory, name string, o files.PublishOptions) error {
	var erased files.Erased
	err := a.withFiles(ctx, directory, func(store *files.Store, node remote.Node) (err error) {
		eraser, ok := node.(files.Eraser)
		if !ok {
			return fmt.Errorf("the connection to %s does not support erasing", a.addr)
		}
		erased, err = store.Erase(ctx, eraser, name, o)
		return err
	})
	if err != nil {
		return err
	}
	keyspace, _, _ := strings.Cut(directory, "/")
	doc := filesErasedJSON{Push: erased.Push, Rewritten: erased.Rewritten, PendingHosts: erased.Unreachable}
	if doc.PendingNodes, err = awaitErasures(ctx, a, keyspace, erased.Keys, o.Wait); err != nil {
		return fmt.Errorf("the nodes are erasing %s, but their progress is unknown: %w", name, err)
	}
	text := fmt.Sprintf("erased %s from %d of the pushes", name, doc.Rewritten)
	if doc.Rewritten == 0 {
		text = "erased " + name + ", which no retained push had anymore"
	}
	err = a.printDone(doc, doc.Push, text+"; current push: "+cmp.Or(doc.Push, "none"))
	err = cmp.Or(err, erased.Unsearched)
	if err == nil && len(doc.PendingHosts)+len(doc.PendingNodes) > 0 {
		text := fmt.Sprintf("the erasure is not finished, and continues by itself; pending hosts: %s; pending nodes: %s",
			cmp.Or(plan.ListNames(doc.PendingHosts), "none"), cmp.Or(plan.ListNames(doc.PendingNodes), "none"))
		if len(doc.PendingNodes) > 0 {
			text += "; repeat the command when those nodes are back, because it has not covered the pushes that only they have"
		}
		return &usererr.Error{Cause: client.ErrUnavailable, Text: text}
	}
	return err
}

// awaitErasures returns the nodes that have not erased all the keys within the timeout.
func awaitErasures(ctx context.Context, a *app, keyspace string, keys []string, timeout time.Duration) (pending []string, _ error) {
	conn, closer, err := a.transferClient().Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer closer.Close()
	deadline := time.Now().Add(timeout)
	for _, key := range keys {
		e, err := transfer.Erase(ctx, conn, &client.Call{Op: client.OpErasure, Keyspace: keyspace, Key: key}, time.Until(deadline))
		if err != nil {
			return nil, err
		}
		for _, n := range e.Nodes {
			if n.State != client.ErasureDone && n.State != client.ErasureLeft && !slices.Contains(pending, n.Name) {
				pending = append(pending, n.Name)
			}
		}
		for _, c := range e.Copies {
			a.note(display.ErasureCopy(c))
		}
	}
	return pending, nil
}
