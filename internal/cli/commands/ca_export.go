package commands

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/trust/vault"
)

func (a *app) caExportCommand() *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:   "export",
		Short: "Print the cluster's CA with its private key",
		Long: "Print the current authority.pem from the data directory of a server, for an offline copy or a Kubernetes Secret. " +
			"Anyone who has it controls the cluster. Clients need only the certificate, which 'meshkv ca show' prints.",
		Example: "  (umask 077; meshkv ca export > authority.pem)",
		Args:    exactArgs(),
		RunE: func(*cobra.Command, []string) error {
			if isTerminal(a.stdout) {
				return usererr.Usagef("refusing to write a private key to a terminal; redirect it: meshkv ca export > %s", authorityFile)
			}
			dir := cmp.Or(dataDir, a.dataDir)
			v, err := vault.OpenReadOnly(dir, time.Now)
			switch {
			case dir == "" || errors.Is(err, vault.ErrNone) || err == nil && v.Authority() == nil:
				return &usererr.Error{Text: fmt.Sprintf("ca export: %s does not contain the CA's key; run this on a server of a secured cluster, or pass --data-dir", dir), Cause: client.ErrNotFound}
			case err != nil:
				return fmt.Errorf("ca export: %w", err)
			}
			text, err := v.Authority().Encode()
			if err == nil {
				_, err = a.stdout.Write(text)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data directory of the local server")
	return cmd
}
