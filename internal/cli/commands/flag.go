package commands

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
)

func (a *app) flagCommand() *cobra.Command {
	var (
		concern writeConcern
		inverse bool
		after   string
	)
	set := func(use, short string, enabled bool) *cobra.Command {
		cmd := concern.flags(&cobra.Command{
			Use:     use + " KS/KEY",
			Short:   short,
			Example: "  meshkv flag " + use + " features/new-scheduler",
			Args:    exactArgs("KS/KEY"),
			RunE: func(cmd *cobra.Command, args []string) error {
				return a.change(cmd.Context(), args[0], use+"d", &concern, func(key string) ([]client.Change, error) {
					return []client.Change{{Verb: client.FlagVerb(inverse, enabled), Key: key}}, nil
				})
			},
		})
		cmd.Flags().BoolVar(&inverse, "inverse", false, "treat the key as an inverse flag: if it is enabled and disabled concurrently, it ends up disabled")
		return cmd
	}
	get := afterFlag(&cobra.Command{
		Use:     "get KS/KEY",
		Short:   "Print whether a flag is enabled: true or false",
		Example: "  meshkv flag get features/new-scheduler",
		Args:    exactArgs("KS/KEY"),
		RunE: func(cmd *cobra.Command, args []string) error {
			types := []client.Type{client.TypeFlag, client.TypeInverseFlag}
			if inverse {
				types = types[1:]
			}
			return a.view(cmd.Context(), args[0], after, func(v client.View) error {
				_, err := fmt.Fprintln(a.stdout, v.Enabled)
				return err
			}, types...)
		},
	}, &after)
	get.Flags().BoolVar(&inverse, "inverse", false, "fail unless the key is an inverse flag (one that was set with --inverse)")
	return a.typeCommand("flag", "Enable and disable a flag",
		"If a flag is enabled and disabled concurrently, enable wins; for an inverse flag, disable wins. Eventual keyspaces only.",
		set("enable", "Enable a flag", true), set("disable", "Disable a flag", false), get)
}
