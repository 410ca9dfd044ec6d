package commands

import (
	"fmt"
	"io"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/node"
)

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version",
		Example: "  meshkv version",
		Args:    exactArgs(),
		RunE:    func(*cobra.Command, []string) error { return a.printBuildInfo() },
	}
}

func (a *app) printBuildInfo() error {
	version, platform := node.Version(), runtime.GOOS+"/"+runtime.GOARCH
	return a.printDone(map[string]string{"version": version, "go": runtime.Version(), "platform": platform},
		version, fmt.Sprintf("meshkv %s (%s, %s)", version, runtime.Version(), platform))
}

func (a *app) completionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "completion bash|zsh|fish|powershell",
		Short:   "Print a script that completes meshkv commands in a shell",
		Example: "  source <(meshkv completion bash)",
		Args:    exactArgs("SHELL"),
		RunE: func(cmd *cobra.Command, args []string) error {
			generate, ok := map[string]func(io.Writer) error{
				"bash":       func(w io.Writer) error { return cmd.Root().GenBashCompletionV2(w, true) },
				"zsh":        cmd.Root().GenZshCompletion,
				"fish":       func(w io.Writer) error { return cmd.Root().GenFishCompletion(w, true) },
				"powershell": cmd.Root().GenPowerShellCompletionWithDesc,
			}[args[0]]
			if !ok {
				return usererr.Usagef("unsupported shell %q: use bash, zsh, fish or powershell", args[0])
			}
			return generate(a.stdout)
		},
	}
}
