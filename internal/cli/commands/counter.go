package commands

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) counterCommand() *cobra.Command {
	var (
		concern writeConcern
		after   string
	)
	add := withNegativeNumberHint(concern.flags(&cobra.Command{
		Use:     "add KS/KEY [N]",
		Short:   "Add a number (default 1) to a counter",
		Example: "  meshkv counter add stats/logins\n  meshkv counter add stats/seats -- -5",
		Args:    optionalArgs(1, "KS/KEY", "N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			n := int64(1)
			if len(args) > 1 {
				var err error
				if n, err = parseNumber("N", args[1]); err != nil {
					return err
				}
			}
			return a.change(cmd.Context(), args[0], "added", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbCounterAdd, Key: key, N: n}}, nil
			})
		},
	}), "meshkv counter add KS/KEY -- -5")
	get := afterFlag(&cobra.Command{
		Use:     "get KS/KEY",
		Short:   "Print a counter's value",
		Example: "  meshkv counter get stats/logins",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.view(cmd.Context(), args[0], after, func(v client.View) error {
				_, err := fmt.Fprintln(a.stdout, v.Number)
				return err
			}, client.TypeCounter)
		},
	}, &after)
	reset := concern.flags(&cobra.Command{
		Use:     "reset KS/KEY",
		Short:   "Reset a counter to 0, except for concurrent increments",
		Long:    "Subtract the increments that the node has seen. Concurrent increments at other nodes are kept, and count once.",
		Example: "  meshkv counter reset stats/logins",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.change(cmd.Context(), args[0], "reset", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbCounterReset, Key: key}}, nil
			})
		},
	})
	return a.typeCommand("counter", "Increment and read counters",
		"A counter is the sum of all nodes' increments, including concurrent ones. Eventual keyspaces only.", add, get, reset)
}

// optionalArgs returns a validator for the named positional arguments. The parameter
// required is the number of mandatory arguments; the remaining ones are optional.
func optionalArgs(required int, names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) >= required && len(args) < len(names) {
			return nil
		}
		return exactArgs(names...)(cmd, args)
	}
}

func (a *app) boundedCommand() *cobra.Command {
	var (
		concern writeConcern
		after   string
		bound   int64
	)
	create := withNegativeNumberHint(concern.flags(&cobra.Command{
		Use:     "create KS/KEY VALUE",
		Short:   "Create a bounded counter",
		Example: "  meshkv bounded create stock/seats 100 --bound 0",
		Args:    exactArgs("KS/KEY", "VALUE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := parseNumber("VALUE", args[1])
			if err != nil {
				return err
			}
			return a.change(cmd.Context(), args[0], "created", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbBoundedCreate, Key: key, Bound: bound, N: n}}, nil
			})
		},
	}), "meshkv bounded create KS/KEY --bound=-10 -- -5")
	create.Flags().Int64Var(&bound, "bound", 0, "lower bound of the value")
	add := withNegativeNumberHint(concern.flags(&cobra.Command{
		Use:     "add KS/KEY N",
		Short:   "Add a number; exit code 4 if a decrement exceeds the node's quota",
		Example: "  meshkv bounded add stock/seats -- -1",
		Args:    exactArgs("KS/KEY", "N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := parseNumber("N", args[1])
			if err != nil {
				return err
			}
			return a.change(cmd.Context(), args[0], "added", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbBoundedAdd, Key: key, N: n}}, nil
			})
		},
	}), "meshkv bounded add KS/KEY -- -5")
	transfer := concern.flags(&cobra.Command{
		Use:     "transfer KS/KEY NODE N",
		Short:   "Transfer part of the target node's quota to another node",
		Example: "  meshkv bounded transfer stock/seats host-2 20",
		Args:    exactArgs("KS/KEY", "NODE", "N"),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, err := parseNumber("N", args[2])
			if err != nil {
				return err
			}
			return a.change(cmd.Context(), args[0], "transferred", &concern, func(key string) ([]client.Change, error) {
				return []client.Change{{Verb: client.VerbBoundedTransfer, Key: key, To: args[1], N: n}}, nil
			})
		},
	})
	get := afterFlag(&cobra.Command{
		Use:     "get KS/KEY",
		Short:   "Print a bounded counter's value, its bound, and the target node's quota",
		Example: "  meshkv bounded get stock/seats",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.view(cmd.Context(), args[0], after, func(v client.View) error {
				if a.output == formatRaw {
					_, err := fmt.Fprintln(a.stdout, v.Number)
					return err
				}
				t := display.NewTable(a.stdout, "VALUE", "BOUND", "LOCAL QUOTA")
				t.Row(display.Int(v.Number), display.Int(v.Bound), display.Int(v.Rights))
				return t.Flush()
			}, client.TypeBounded)
		},
	}, &after)
	return a.typeCommand("bounded", "Update and read counters that never fall below a bound",
		"A bounded counter never falls below its bound, on any node and in any partition. A node can only subtract up to its\n"+
			"quota: the amount that it has added, plus what other nodes have transferred to it. Eventual keyspaces only.", create, add, get, transfer)
}
