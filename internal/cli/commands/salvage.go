package commands

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/format/display"
)

func (a *app) salvageCommand() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "salvage DIR",
		Short: "Keep the readable data of a stopped node whose store is damaged",
		Long: "Rebuild the store of eventual keyspaces in the data directory DIR from every value that is still readable, and list what\n" +
			"was lost. The damaged files and that list stay in DIR/damaged-N. A key whose latest write was lost is missing, or has an\n" +
			"earlier value. A deleted key may be back: if the file no longer shows which values are current, the command\n" +
			"keeps them all, and lists their keys. A store without damage is left unchanged. Strong keyspaces are not examined.",
		Example: "  sudo meshkv salvage /var/lib/meshkv",
		Args:    exactArgs("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			warning := "If the store in " + args[0] + " is damaged, this replaces it with the readable values. Deleted keys may return. The damaged files are kept."
			if err := a.confirmOnTerminal(cmd.Context(), yes, warning, "salvage"); err != nil {
				return err
			}
			r, err := agent.Salvage(cmd.Context(), args[0])
			if err != nil {
				return fmt.Errorf("salvage: %w", err)
			}
			if r.StrongFiles != "" {
				a.note("the strong keyspaces in " + r.StrongFiles + " were not examined; only other voters or a backup can replace damaged ones")
			}
			if r.DamagedFiles == "" {
				return a.printDone(r, "", "the store is not damaged; nothing was changed")
			}
			var text strings.Builder
			for _, name := range slices.Sorted(maps.Keys(r.Kept)) {
				fmt.Fprintf(&text, "  %s in keyspace %s\n", display.Plural(r.Kept[name], "value"), name)
			}
			if len(r.Kept) == 0 {
				text.WriteString("  no values\n")
			}
			return a.printDone(r, r.DamagedFiles, fmt.Sprintf("Kept:\n%sLost:\n%sThe damaged files are in %s. You can start the node now.", &text, r.Lost, r.DamagedFiles))
		},
	}
	yesFlag(cmd, &yes)
	return cmd
}
