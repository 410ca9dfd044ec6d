package commands

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
)

func (a *app) caExtendCommand() *cobra.Command {
	var signedFile string
	cmd := &cobra.Command{
		Use:   "extend FILE [--signed CERT]",
		Short: "Renew an externally signed CA certificate, keeping its key",
		Long: "Renew the cluster's CA certificate if your own CA has signed it. The key stays the same, so all join tokens and\n" +
			"access tokens stay valid. This also works for an intermediate with pathlen:0, which 'meshkv ca rotate' cannot replace.\n\n" +
			"FILE is a copy of authority.pem. Without --signed, print a certificate signing request. With --signed, put the new\n" +
			"certificate into FILE. Then restart one server with --authority FILE; all running nodes follow within a minute.",
		Example: "  meshkv ca extend ca/authority.pem > request.csr      # have your CA sign this\n" +
			"  meshkv ca extend ca/authority.pem --signed answer.pem\n" +
			"  meshkv agent --authority ca/authority.pem",
		Args: exactArgs("FILE"),
		RunE: func(_ *cobra.Command, args []string) error {
			text, err := textfile.ReadFile(args[0])
			if err != nil {
				return usererr.Usagef("ca extend: %w", err)
			}
			authority, err := trust.ParseAuthority(text)
			if err != nil {
				return usererr.Usagef("ca extend %s: %w; pass the cluster's authority.pem", display.Printable(args[0]), err)
			}
			if !trust.External(authority.Chain()) {
				return usererr.Usagef("ca extend %s: the cluster signed this certificate itself, so no external CA can extend it; to get a new CA certificate, run 'meshkv ca rotate --renew'", display.Printable(args[0]))
			}
			if signedFile != "" {
				return a.extendCA(args[0], authority, signedFile)
			}
			request, err := authority.SigningRequest()
			if err == nil {
				_, err = a.stdout.Write(request)
			}
			return err
		},
	}
	cmd.Flags().StringVar(&signedFile, "signed", "", "file with the certificate that your CA issued for the signing request")
	return cmd
}

// extendCA replaces the certificate in file with the one in signedFile.
func (a *app) extendCA(file string, authority *trust.Authority, signedFile string) error {
	text, err := textfile.ReadFile(signedFile)
	if err != nil {
		return usererr.Usagef("ca extend: --signed: %w", err)
	}
	if authority, err = authority.Extend(text, time.Now()); err != nil {
		return usererr.Usagef("ca extend: --signed %s: %w", display.Printable(signedFile), err)
	}
	if text, err = authority.Encode(); err == nil {
		err = durable.ReplaceFile(file, text)
	}
	if err != nil {
		return fmt.Errorf("ca extend: %w", err)
	}
	expires := authority.Certificate().NotAfter.UTC()
	return a.printDone(map[string]any{"authority": file, "expires": expires}, file,
		fmt.Sprintf("%s now expires on %s; restart one server with --authority %[1]s", file, expires.Format(time.DateOnly)))
}
