package commands

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/format/body"
)

// maxUpdateInput limits the size of an update read from stdin. It is more than any node
// accepts.
const maxUpdateInput = 4 << 20

func (a *app) updateCommand() *cobra.Command {
	var concern writeConcern
	cmd := concern.flags(&cobra.Command{
		Use:   "update KS < changes.json",
		Short: "Apply several data type changes atomically",
		Long: "Read changes from stdin, in the format of POST /v1/update, and apply all or none of them in an eventual keyspace. They become visible\n" +
			"together on the target node and on every node that receives them by broadcast.",
		Example: "  echo '{\"changes\":[{\"verb\":\"counter-add\",\"key\":\"hosts\",\"n\":1},\n" +
			"         {\"verb\":\"set-add\",\"key\":\"names\",\"path\":[\"host-1\"]}]}' | meshkv update net",
		Args: exactArgs("KS"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := keypath.CheckKeyspace(args[0]); err != nil {
				return err
			}
			if isTerminal(a.stdin) {
				return usererr.Usagef("no changes were given; pass them on stdin: meshkv update %s < changes.json", args[0])
			}
			text, err := textfile.Read(a.stdin, maxUpdateInput)
			switch {
			case err != nil:
				return fmt.Errorf("read the changes from stdin: %w", err)
			case len(text) > maxUpdateInput:
				return fmt.Errorf("changes on stdin exceed %d bytes: %w", maxUpdateInput, client.ErrTooLarge)
			}
			changes, err := body.ParseUpdate(text)
			if err != nil {
				return fmt.Errorf("update: %w", err)
			}
			return a.update(cmd.Context(), args[0], "done", changes, &concern)
		},
	})
	return a.clientFlags(a.consistencyTokenFlags(cmd))
}
