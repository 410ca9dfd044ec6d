package commands

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

const (
	modeEventual = "eventual"
	modeStrong   = "strong"
	// systemGroup is the name of the internal Raft group that stores the placement
	// table. The info and recover commands accept it like a keyspace name.
	systemGroup = "_system"
)

// isSystemGroup reports whether name refers to an internal Raft group rather than a user's
// keyspace: either the placement table, or a Raft log that several keyspaces share.
//
// Commands normally identify a shared log by one of its keyspaces. They also accept the
// log's own name, because a log can outlive all its keyspaces. If such a log loses its
// quorum, it must still be recovered before its voters can be moved.
func isSystemGroup(name string) bool {
	return name == systemGroup || reply.IsSharedLog(name)
}

// checkStrongKeyspace returns a usage error unless name is a valid name for a strong
// keyspace or an internal Raft group.
func checkStrongKeyspace(name string) error {
	if isSystemGroup(name) {
		return nil
	}
	if err := keypath.CheckKeyspace(name); err != nil {
		return err
	}
	if strings.HasPrefix(name, "_") {
		return usererr.Usagef("keyspace %s is an eventual system keyspace, but this command needs a strong keyspace", name)
	}
	return nil
}

func (a *app) keyspaceCreateCommand() *cobra.Command {
	var (
		spec  client.KeyspaceSpec
		quota string
		order string
	)
	cmd := &cobra.Command{
		Use:   "create KS",
		Short: "Create a keyspace",
		Long: "Create a keyspace. The first put also creates an eventual keyspace, but a strong one must be created explicitly.\n" +
			"It is not an error if the keyspace already exists, unless its mode or settings differ (exit code 4).",
		Example: "  meshkv keyspace create locks --mode strong --voters 3\n  meshkv keyspace create routes --order causal",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			spec.Name = args[0]
			switch {
			case spec.Mode != modeEventual && spec.Mode != modeStrong:
				return usererr.Usagef("--mode %q: the modes are eventual and strong", display.Printable(spec.Mode))
			case spec.Mode == modeEventual && (cmd.Flags().Changed("voters") || quota != "" || spec.OwnLog):
				return usererr.Usagef("--voters, --quota and --own-log require --mode strong; they do not apply to an eventual keyspace")
			case cmd.Flags().Changed("voters") && spec.Voters != 1 && spec.Voters != 3 && spec.Voters != 5:
				return usererr.Usagef("--voters %d: a keyspace has 1, 3 or 5 voters", spec.Voters)
			}
			var err error
			if spec.Quota, err = display.ParseSize(quota); err != nil {
				return usererr.Usagef("--quota %q: %w", display.Printable(quota), err)
			}
			ordered := cmd.Flags().Changed("order")
			if ordered && spec.Mode == modeStrong {
				return usererr.Usagef("--order applies only to eventual keyspaces; a strong keyspace is totally ordered")
			}
			var settings client.SettingsChange
			if ordered {
				o, err := parseOrder(order)
				if err != nil {
					return err
				}
				settings.Order = &o
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				existed := notes.Exists(ctx, c, spec.Name, spec.Mode)
				if err := c.CreateKeyspace(ctx, spec); err != nil {
					return fmt.Errorf("keyspace create: %w", err)
				}
				if ordered {
					if _, err := c.ChangeSettings(ctx, spec.Name, settings); err != nil {
						return fmt.Errorf("keyspace create: %s was created, but setting its order failed: %w", spec.Name, err)
					}
				}
				if existed {
					a.note("keyspace " + spec.Name + " already existed, and keeps its keys")
				}
				if spec.Voters > 1 {
					a.note(fewVotersWarning(ctx, c, spec.Name))
				}
				return a.printDone(map[string]any{"name": spec.Name, "mode": spec.Mode}, spec.Name, spec.Name+": created, "+spec.Mode)
			})
		},
	}
	cmd.Flags().StringVar(&spec.Mode, "mode", modeEventual, "consistency mode: eventual (CRDTs over gossip) or strong (Raft)")
	cmd.Flags().IntVar(&spec.Voters, "voters", 0, "number of voters of a strong keyspace: 1, 3 or 5 (default: 3, or as many as there are servers)")
	cmd.Flags().StringVar(&quota, "quota", "", "size limit of a strong keyspace, for data and history together, such as 512MiB (default: 2GiB)")
	cmd.Flags().BoolVar(&spec.OwnLog, "own-log", false, "give a strong keyspace its own Raft group, instead of sharing one with other keyspaces")
	cmd.Flags().StringVar(&order, "order", "", "ordering of an eventual keyspace: "+orderUsage)
	return a.clientFlags(cmd)
}

// fewVotersWarning returns a warning if a strong keyspace has fewer voters than it is configured
// to have, and otherwise "".
func fewVotersWarning(ctx context.Context, c remote.Node, keyspace string) string {
	i, err := c.StrongInfo(ctx, keyspace)
	if err != nil || len(i.Voters) >= i.WantedVoters {
		return ""
	}
	return fmt.Sprintf("warning: keyspace %s has %d of %d voters, because too few servers are available; it gets the others when more servers join",
		keyspace, len(i.Voters), i.WantedVoters)
}

// printDone prints a command's result in the selected output format: doc for -o json,
// raw for -o raw, and text for the default format.
func (a *app) printDone(doc any, raw, text string) (err error) {
	switch a.output {
	case formatJSON:
		return a.printJSON(doc)
	case formatRaw:
		_, err = fmt.Fprintln(a.stdout, raw)
	default:
		_, err = fmt.Fprintln(a.stdout, text)
	}
	return err
}

func (a *app) strongInfo(ctx context.Context, c remote.Node, name string) error {
	i, err := c.StrongInfo(ctx, name)
	if err != nil {
		return fmt.Errorf("keyspace info: %w", err)
	}
	switch a.output {
	case formatJSON:
		return a.printJSON(withReach{i, readReach(ctx, c, name)})
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, i.Revision)
		return err
	}
	t := display.NewTable(a.stdout)
	t.Row("name", i.Name)
	t.Row("mode", modeStrong)
	t.Row("group", fmt.Sprintf("%s, epoch %d", i.Group, i.Epoch))
	t.Row("voters", votersLine(i.Voters))
	leader := i.Leader
	if leader == "" {
		leader = "unknown"
	}
	t.Row("leader", fmt.Sprintf("%s, term %d", leader, i.Term))
	t.Row("log", fmt.Sprintf("applied %d, committed %d", i.Applied, i.Commit))
	t.Row("revision", fmt.Sprintf("%d, history from %d", i.Revision, i.Compacted))
	if len(i.Beside) > 0 {
		t.Row("in its log", "also "+display.Printable(strings.Join(i.Beside, ", ")))
	}
	t.Row("keys", display.Int(i.Keys))
	t.Row("bytes", fmt.Sprintf("%d of %d", i.Bytes, i.Quota))
	readReach(ctx, c, name).addRows(t)
	return t.Flush()
}

// votersLine lists the replicas of a Raft group, and marks those that are not voters or
// not alive.
func votersLine(voters []client.StrongVoter) string {
	parts := make([]string, 0, len(voters))
	for _, v := range voters {
		part := v.Server
		if v.Role != "voter" {
			part += ", a " + v.Role
		}
		if !v.Alive {
			part += ", not alive"
		}
		if part != v.Server {
			part = strings.Replace(part, ", ", " (", 1) + ")"
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}

func (a *app) keyspaceRecoverCommand() *cobra.Command {
	var (
		survivor string
		yes      bool
	)
	cmd := &cobra.Command{
		Use:   "recover KS --survivor NODE",
		Short: "Recover one strong keyspace from a chosen replica",
		Long: "Restart the Raft group of one strong keyspace from the replica on a server that you choose, after it has lost its quorum\n" +
			"permanently. Acknowledged writes that this replica lacks are lost. Keyspaces that share its log ('meshkv keyspace info'\n" +
			"lists them) are recovered with it. The exit code is 4 if the group has a quorum.\n" + partitionWarning + "\n\n" +
			"Prefer 'meshkv recover', which recovers all groups in the right order and chooses the survivors.",
		Example: "  meshkv keyspace recover jobs --survivor host-1",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkStrongKeyspace(args[0]); err != nil {
				return err
			}
			if survivor == "" {
				return usererr.Usagef("--survivor is missing: name the surviving server to recover the keyspace from ('meshkv voters %s' lists its servers)", args[0])
			}
			if !yes {
				if !a.interactive {
					return usererr.Usagef("keyspace recover may lose acknowledged writes, and cannot ask for confirmation without a terminal; pass --yes")
				}
				if err := a.confirmRecovery(cmd.Context(), args[0], survivor); err != nil {
					return err
				}
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				r, err := c.RecoverKeyspace(ctx, args[0], survivor)
				if err != nil {
					return fmt.Errorf("keyspace recover: %w", err)
				}
				return a.printDone(r, display.Int(r.Epoch), fmt.Sprintf("%s: recovered from the replica on %s (log index %d, term %d); epoch %d",
					args[0], display.Printable(r.Survivor), r.Index, r.Term, r.Epoch))
			})
		},
	}
	cmd.Flags().StringVar(&survivor, "survivor", "", "the server whose replica the group restarts from")
	cmd.Flags().BoolVar(&yes, "yes", false, yesUsage)
	return a.clientFlagsWithTimeout(cmd, 30*time.Second, "give up after this long; 0 never gives up")
}

// confirmRecovery explains what a recovery may lose, and asks the user to confirm it.
func (a *app) confirmRecovery(ctx context.Context, keyspace, survivor string) error {
	err := a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		i, err := c.StrongInfo(ctx, keyspace)
		if err != nil {
			return fmt.Errorf("keyspace recover: %w", err)
		}
		fmt.Fprintf(a.stderr, "Keyspace %s, voters: %s.\n", keyspace, display.Printable(votersLine(i.Voters)))
		if len(i.Beside) > 0 {
			fmt.Fprintf(a.stderr, "These keyspaces share its Raft log and are recovered with it: %s.\n", display.Printable(strings.Join(i.Beside, ", ")))
		}
		return nil
	})
	if err != nil && !errors.Is(err, client.ErrNoQuorum) && !errors.Is(err, client.ErrUnavailable) {
		return err
	}
	fmt.Fprintln(a.stderr, partitionWarning)
	fmt.Fprintf(a.stderr, "The keyspace restarts from the replica on %s. Acknowledged writes that %s lacks\n"+
		"are lost permanently.\nType the keyspace's name to continue: ", display.Printable(survivor), display.Printable(survivor))
	return confirm(ctx, a.stdin, keyspace)
}

// confirm reads one line, and returns an error unless it equals want. A terminal read
// cannot be canceled, so if ctx is done first, the reading goroutine stays blocked
// until the process exits.
func confirm(ctx context.Context, in io.Reader, want string) error {
	line := make(chan string, 1)
	go func() {
		text, _ := bufio.NewReader(io.LimitReader(in, 1024)).ReadString('\n') // on EOF, use the partial line
		line <- strings.TrimSpace(text)
	}()
	select {
	case text := <-line:
		if text != want {
			return &usererr.Error{Text: "not confirmed: nothing was changed"}
		}
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
