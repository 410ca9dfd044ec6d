package commands

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/cli/transfer"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) diffCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff KS NODE NODE",
		Short: "Print the keys of a keyspace that differ between two nodes",
		Long: "Print the keys of a keyspace that differ between two nodes, with their versions. NODE is a member's\n" +
			"name or API address. Like diff(1), the command exits with code 1 if there are differences.\n" +
			"It compares visible keys: an ephemeral key is a difference if only one node considers its owner failed,\n" +
			"even though the digests are equal.",
		Example: "  meshkv diff endpoints host-1 host-2\n  meshkv diff endpoints 127.0.0.1:7951 127.0.0.1:7961",
		Args:    exactArgs("KS", "NODE", "NODE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			return a.diff(cmd.Context(), args[0], args[1], args[2])
		},
	}
	return a.clientFlags(cmd)
}

func (a *app) diff(ctx context.Context, keyspace, left, right string) error {
	ctx, cancel := a.deadline(ctx)
	defer cancel()
	var sides [2]client.Keyspace
	for i, node := range []string{left, right} {
		c, err := a.connectNode(ctx, node)
		if err != nil {
			return fmt.Errorf("diff: node %s: %w", node, err)
		}
		defer c.Close()
		if sides[i], err = c.Keyspace(ctx, keyspace); err != nil {
			return fmt.Errorf("diff: node %s: %w", node, err)
		}
	}

	var t *display.Table
	differing := 0
	for d, err := range transfer.Diff(ctx, sides[0], sides[1]) {
		if err != nil {
			return fmt.Errorf("diff: %w", err)
		}
		differing++
		switch a.output {
		case formatJSON:
			j := jsonDifference{Nodes: map[string]jsonVersion{left: {d.Left.String()}, right: {d.Right.String()}}}
			j.Key, j.KeyB64 = jsonKey(d.Key)
			err = a.printJSON(j)
		case formatRaw:
			_, err = fmt.Fprintln(a.stdout, d.Key)
		default:
			if t == nil {
				t = display.NewTable(a.stdout, "KEY", strings.ToUpper(left), strings.ToUpper(right))
			}
			t.Row(d.Key, d.Left.String(), d.Right.String())
		}
		if err != nil {
			return err
		}
	}
	if t != nil {
		if err := t.Flush(); err != nil {
			return err
		}
	}
	if differing > 0 {
		return &usererr.Error{Text: fmt.Sprintf("keyspace %s: %s and %s differ in %s", keyspace, left, right, display.Keys(differing))}
	}
	if a.output == formatTable {
		fmt.Fprintf(a.stderr, "no key of %s differs between %s and %s\n", keyspace, left, right)
	}
	return nil
}

type jsonDifference struct {
	Key    string                 `json:"key,omitempty"`
	KeyB64 []byte                 `json:"key_b64,omitempty"`
	Nodes  map[string]jsonVersion `json:"nodes"` // keyed by the node names on the command line
}

type jsonVersion struct {
	Version string `json:"version"` // empty if the key is not visible at the node
}

// connectNode connects to a node given by member name or API address.
func (a *app) connectNode(ctx context.Context, node string) (remote.Node, error) {
	if strings.Contains(node, ":") {
		return a.dialer().ConnectTo(ctx, node)
	}
	c, err := a.dialer().Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	members, err := c.Members(ctx)
	if err != nil {
		return nil, fmt.Errorf("members: %w", err)
	}
	var names []string
	for _, m := range members {
		if m.Name == node {
			return a.dialer().ConnectMember(ctx, m)
		}
		names = append(names, m.Name)
	}
	return nil, fmt.Errorf("%w: no member is named %s (members: %s)", client.ErrNotFound, display.Printable(node), strings.Join(names, ", "))
}
