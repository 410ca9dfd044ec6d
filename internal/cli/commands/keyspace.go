package commands

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) keyspaceCommand() *cobra.Command {
	var removed bool
	list := &cobra.Command{
		Use:     "ls",
		Short:   "List the keyspaces of the target node",
		Example: "  meshkv keyspace ls",
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error {
				if removed {
					return a.listRemoved(ctx, c)
				}
				infos, err := c.Keyspaces(ctx)
				if err != nil {
					return fmt.Errorf("keyspace ls: %w", err)
				}
				remote.FillSizes(ctx, c, infos)
				return a.printKeyspaces(infos)
			})
		},
	}
	list.Flags().BoolVar(&removed, "removed", false, "list the cluster's removed keyspaces that 'keyspace restore' can bring back")
	disableEnv(list, "removed")
	info := &cobra.Command{
		Use:     "info KS",
		Short:   "Describe a keyspace as the target node sees it",
		Example: "  meshkv keyspace info config",
		Args:    exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if isSystemGroup(args[0]) {
				return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error { return a.strongInfo(ctx, c, args[0]) })
			}
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			if strings.HasPrefix(args[0], "_") { // internal keyspaces start with "_", and the node does not list them
				return a.withKeyspace(cmd.Context(), args[0], func(ctx context.Context, ks client.Keyspace) error {
					info, err := ks.Info(ctx)
					if err != nil {
						return fmt.Errorf("keyspace info: %w", err)
					}
					return a.printKeyspaceInfo(info, nil)
				})
			}
			return a.withNode(cmd.Context(), func(ctx context.Context, c remote.Node) error { return a.keyspaceInfo(ctx, c, args[0]) })
		},
	}
	cmd := parentCommand("keyspace", "List, create, configure and remove keyspaces", a.clientFlags(list), a.clientFlags(info), a.keyspaceCreateCommand())
	cmd.AddCommand(a.keyspaceAdminCommands()...)
	cmd.AddCommand(a.keyspaceSettingsCommands()...)
	cmd.AddCommand(a.rollbackCommand(), a.keyspaceRestoreCommand(), a.keyspaceCheckCommand(), a.keyspaceRecoverCommand())
	return cmd
}

// describeKeyspace returns the description of a keyspace from any of its replicas.
func describeKeyspace(ctx context.Context, c client.Cluster, name string) (client.KeyspaceInfo, error) {
	ks, err := c.Keyspace(ctx, name)
	if err != nil {
		return client.KeyspaceInfo{}, err
	}
	return ks.Info(ctx)
}

// keyspaceInfo prints the details of a strong or eventual keyspace.
func (a *app) keyspaceInfo(ctx context.Context, c remote.Node, name string) error {
	infos, err := c.Keyspaces(ctx)
	if err != nil {
		return fmt.Errorf("keyspace info: %w", err)
	}
	i := slices.IndexFunc(infos, func(info client.KeyspaceInfo) bool { return info.Name == name })
	if i >= 0 && infos[i].Mode != modeStrong {
		return a.printKeyspaceInfo(infos[i], readReach(ctx, c, name))
	}
	if i < 0 { // not listed: the keyspace does not exist, was only watched, or is stored on other nodes
		if info, err := describeKeyspace(ctx, c, name); err == nil && info.Mode != modeStrong && len(info.Members) == 0 {
			return a.printKeyspaceInfo(info, nil)
		}
		members, err := c.Members(ctx)
		if err != nil {
			return fmt.Errorf("keyspace info: %w", err)
		}
		isServer := func(m client.Member) bool { return m.Status != client.MemberLeft && slices.Contains(m.Roles, "server") }
		if !slices.ContainsFunc(members, isServer) {
			return noKeyspace(name)
		}
	}
	err = a.strongInfo(ctx, c, name)
	if i < 0 && (errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) || errors.Is(err, client.ErrNeedsStrong)) {
		return noKeyspace(name)
	}
	return err
}

func noKeyspace(name string) error {
	return fmt.Errorf("keyspace info: keyspace %s: %w on this node; the first put creates it", name, client.ErrNotFound)
}

func (a *app) printKeyspaces(infos []client.KeyspaceInfo) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(struct {
			Keyspaces []client.KeyspaceInfo `json:"keyspaces"`
		}{append([]client.KeyspaceInfo{}, infos...)})
	case formatRaw:
		for _, i := range infos {
			fmt.Fprintln(a.stdout, i.Name)
		}
		return nil
	}
	t := display.NewTable(a.stdout, "NAME", "MODE", "KEYS", "CELLS", "BYTES", "NODES", "DIGEST")
	for _, i := range infos {
		size := func(n int64) string { return display.Unless(i.SizeUnknown, display.Int(n)) }
		t.Row(i.Name, i.Mode, size(int64(i.Keys)), size(int64(i.Cells)), size(i.Bytes), display.Int(len(i.Members)), i.Digest)
	}
	return t.Flush()
}

func (a *app) printKeyspaceInfo(i client.KeyspaceInfo, reach *undoReach) error {
	switch a.output {
	case formatJSON:
		return a.printJSON(withReach{i, reach})
	case formatRaw:
		_, err := fmt.Fprintln(a.stdout, i.Digest)
		return err
	}
	t := display.NewTable(a.stdout)
	t.Row("name", i.Name)
	t.Row("mode", i.Mode)
	t.Row("keys", display.Int(i.Keys))
	t.Row("cells", display.Int(i.Cells))
	t.Row("bytes", display.Int(i.Bytes))
	t.Row("nodes", strings.Join(i.Members, ", "))
	t.Row("digest", i.Digest)
	addConsulPrefixRow(t, i.ConsulPrefix)
	addSettingRows(t, i.Settings)
	reach.addRows(t)
	if i.Conflicts > 0 {
		t.Row("conflicts", fmt.Sprintf("%s with concurrent values; see 'meshkv ls %s --conflicts'", display.Keys(i.Conflicts), i.Name))
	}
	if i.Invalid > 0 {
		t.Row("invalid", display.Int(i.Invalid)+" replicated values violate the limits")
	}
	return t.Flush()
}
