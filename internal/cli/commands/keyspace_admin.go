package commands

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// keyspaceAdminCommands returns the "keyspace" subcommands that remove keyspaces and
// manage the target node's replicas.
func (a *app) keyspaceAdminCommands() []*cobra.Command {
	var force, yes, erase bool
	remove := &cobra.Command{
		Use:   "rm KS",
		Short: "Remove a keyspace from all nodes",
		Long: "Remove a keyspace from all nodes, including those that are down. A later put to the same name creates an\n" +
			"empty keyspace. On a terminal, the command asks for confirmation first.\n\n" +
			"A few nodes keep a copy for the keyspace's history period, from which 'keyspace restore' can bring it back. With --erase, nothing is\n" +
			"kept: all values are erased from every node, as by 'meshkv erase'. That also works for a keyspace that is already removed.",
		Example: "  meshkv keyspace rm scratch\n  meshkv keyspace rm scratch --erase --yes",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			err := a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if warning := notes.UnknownLocks(ctx, c, args[0]); warning != "" {
					fmt.Fprintln(a.stderr, "meshkv: warning:", warning)
				}
				return nil
			})
			if err != nil {
				return err
			}
			if a.interactive && !yes {
				if err := a.confirmRemoval(cmd.Context(), args[0], erase); err != nil {
					return err
				}
			}
			if erase {
				return a.runErasure(cmd.Context(), &client.Call{Op: client.OpEraseKeyspace, Keyspace: args[0]}, defaultEraseWait)
			}
			began := time.Now()
			err = a.changeKeyspace(cmd.Context(), http.MethodDelete, args[0], "", "removed", notes.Keyspace.Removed)
			if err == nil {
				a.noteRestorable(cmd.Context(), args[0], began)
			}
			return err
		},
	}
	remove.Flags().BoolVar(&yes, "yes", false, yesUsage)
	remove.Flags().BoolVar(&erase, "erase", false, "keep no copy, and erase all values from the memory and files of every node")
	disableEnv(remove, "yes", "erase")
	join := &cobra.Command{
		Use:   "join KS",
		Short: "Start replicating a keyspace on the target node",
		Long: "Start replicating a keyspace on the target node. This persists across restarts and overrides --keyspaces. The node accepts\n" +
			"writes immediately, and forwards reads to another replica until it has caught up.",
		Example: "  meshkv keyspace join endpoints",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeKeyspace(cmd.Context(), http.MethodPost, args[0], `{"join":true}`, "joined", notes.Keyspace.Created)
		},
	}
	leave := &cobra.Command{
		Use:   "leave KS [--force]",
		Short: "Hand off a keyspace's writes and stop replicating it on the target node",
		Long: "Stop replicating a keyspace on the target node. This persists across restarts and overrides --keyspaces. The node rejects\n" +
			"writes until a remaining replica has all its data on disk. If none confirms that in time,\n" +
			"the exit code is 5 and nothing changes. Watches continue at another replica.",
		Example: "  meshkv keyspace leave endpoints",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeKeyspace(cmd.Context(), http.MethodPost, args[0], fmt.Sprintf(`{"leave":true,"force":%v}`, force), "left",
				func(k notes.Keyspace) string { return k.Left(force) })
		},
	}
	leave.Flags().BoolVar(&force, "force", false, "leave even if no other replica has all the data")
	var during time.Duration
	allow := &cobra.Command{
		Use:   "allow-drops KS [--for D]",
		Short: "Allow a mass deletion that replication has blocked as a precaution",
		Long: "If syncing with a peer (anti-entropy) would drop very many values, a circuit breaker blocks it until it is confirmed (see the warnings of\n" +
			"'meshkv status'). If the drops are correct, this command temporarily allows them on the target node.",
		Example: "  meshkv keyspace allow-drops endpoints --for 5m",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.changeKeyspace(cmd.Context(), http.MethodPost, args[0], fmt.Sprintf(`{"allow_drops":%q}`, during), "drops_allowed", notes.Keyspace.Absent)
		},
	}
	allow.Flags().DurationVar(&during, "for", time.Minute, "how long to allow mass deletions, at most an hour")
	return []*cobra.Command{a.clientFlags(remove), a.clientFlags(join), a.clientFlags(leave), a.clientFlags(allow)}
}

// confirmRemoval describes what removing a keyspace destroys, and asks the user to
// confirm it.
func (a *app) confirmRemoval(ctx context.Context, name string, erase bool) error {
	contents := "all its keys"
	err := a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		if absent := notes.Lookup(ctx, c, name).Absent(); absent != "" && !erase { // --erase also applies to a removed keyspace
			return usererr.Advised(&usererr.Error{Text: absent, Cause: client.ErrNotFound})
		}
		// The counts are only informative, so ignore errors. A keyspace that cannot
		// report its counts can still be removed.
		infos, _ := c.Keyspaces(ctx)
		if i := slices.IndexFunc(infos, func(info client.KeyspaceInfo) bool { return info.Name == name }); i >= 0 {
			if remote.FillSizes(ctx, c, infos[i:i+1]); !infos[i].SizeUnknown {
				contents = "its " + display.Keys(infos[i].Keys)
			}
			if infos[i].Mode != modeStrong {
				return nil
			}
		}
		if caller, ok := c.(client.StrongCaller); ok {
			if locks, _ := caller.StrongCall(ctx, name, &client.StrongCall{Kind: client.CallLocks}); len(locks.Keys) > 0 {
				contents += fmt.Sprintf(", and locks that are in use ('meshkv locks ls %s' lists them)", name)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	undo := "'meshkv keyspace restore' can bring back the keys only within the keyspace's history period, and if a node has the disk space for a copy."
	if erase {
		undo = "This cannot be undone."
	}
	fmt.Fprintf(a.stderr, "This removes keyspace %s from all nodes, with %s.\n%s\nType the keyspace's name to confirm: ", name, contents, undo)
	return confirm(ctx, a.stdin, name)
}

// changeKeyspace sends one request to /v1/keyspaces/NAME. On success, it prints the word in done,
// and the note for the keyspace's previous state.
func (a *app) changeKeyspace(ctx context.Context, method, name, body, done string, note func(notes.Keyspace) string) error {
	if err := keypath.CheckKeyspace(name); err != nil {
		return err
	}
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		before := notes.Lookup(ctx, c, name)
		if err := a.dialer().CallHTTP(ctx, c, method, "/v1/keyspaces/"+url.PathEscape(name), body); err != nil {
			return err // the node's error already names the keyspace
		}
		a.note(note(before))
		return a.printDone(map[string]any{"name": name, done: true}, name, name+": "+done)
	})
}
