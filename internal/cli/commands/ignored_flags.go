package commands

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// ignoreClientFlags lets the command that args select accept and ignore the flags of
// [app.clientFlags], if it only prints information about the CLI. An alias such as
// "meshkv --addr HOST" then also works with "help", "version" and "set --help". Other
// commands that talk to no node still reject the flags: the user of "agent --addr" expects
// the flag to have an effect.
func ignoreClientFlags(root *cobra.Command, args []string) {
	root.InitDefaultHelpCmd()
	cmd, _, err := root.Find(args)
	if err != nil || talksToNode(cmd) {
		return // cobra reports the error
	}
	informational := cmd.HasSubCommands() || slices.Contains([]string{"help", "version", "completion"}, cmd.Name())
	if !informational && !slices.Contains(args, "--help") && !slices.Contains(args, "-h") {
		return
	}
	new(app).clientFlags(new(cobra.Command)).Flags().VisitAll(func(f *pflag.Flag) {
		if cmd.Flags().Lookup(f.Name) == nil {
			f.Hidden = true
			cmd.Flags().AddFlag(f)
			disableEnv(cmd, f.Name)
		}
	})
}

// talksToNode reports whether cmd uses the flags of [app.clientFlags].
func talksToNode(cmd *cobra.Command) bool {
	f := cmd.Flags().Lookup("addr")
	return f != nil && !f.Hidden
}
