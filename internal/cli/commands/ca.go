package commands

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/trust"
	"github.com/meshkv/meshkv/trust/vault"
)

func (a *app) caCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ca",
		Short: "Create, show and rotate the cluster's certificate authority (CA)",
		Args:  cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return unknownCommand(cmd, args)
			}
			return cmd.Help()
		},
	}
	cmd.AddCommand(a.caInitCommand(), a.caShowCommand(), a.caExportCommand(), a.caRotateCommand(), a.caExtendCommand())
	return cmd
}

func (a *app) caShowCommand() *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:   "show",
		Short: "Print the cluster's CA certificate",
		Long: "Print the CA certificate, which curl, browsers and other clients need to verify the nodes of a secured cluster.\n" +
			"It is not secret. It is read from the local node's data directory or, with an access token, from the node at --addr.",
		Example: "  meshkv ca show > ca.pem\n" +
			"  curl --cacert ca.pem -H \"Authorization: Bearer $MESHKV_ACCESS_TOKEN\" https://10.0.0.1:7951/v1/status",
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			var (
				certs []*x509.Certificate
				err   error
			)
			if a.accessToken != "" {
				certs, err = a.remoteCACerts(cmd.Context())
			} else if socket, ok := strings.CutPrefix(a.addr, remote.UnixScheme); ok && dataDir == "" && agent.HasNode(filepath.Dir(socket)) {
				certs, err = localCACerts(filepath.Dir(socket))
			} else {
				certs, err = localCACerts(cmp.Or(dataDir, a.dataDir))
			}
			if err != nil {
				return err
			}
			for _, cert := range certs {
				if _, err := a.stdout.Write(trust.EncodeCertificates(cert.Raw)); err != nil {
					return err
				}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "data directory of the local node")
	return a.clientFlags(cmd)
}

// localCACerts returns the CA certificate stored in the data directory dir, along with the
// certificates of the cluster's earlier CAs. The earlier certificates are needed because
// some clients only trust a chain that ends in a self-signed certificate.
//
// If an external CA signed the cluster's CA and dir belongs to a server, the result also
// includes a long-lived self-signed version of the CA certificate
// (trust.Authority.Anchor).
func localCACerts(dir string) ([]*x509.Certificate, error) {
	v, err := vault.OpenReadOnly(dir, time.Now)
	switch {
	case dir == "" || errors.Is(err, vault.ErrNone):
		return nil, &usererr.Error{Text: fmt.Sprintf("ca show: %s is not the data directory of a secured node; pass --data-dir, or use an access token and --addr", dir), Cause: client.ErrNotFound}
	case err != nil:
		return nil, fmt.Errorf("ca show: %w", err)
	}
	chain := v.Identity().Chain()
	if authority := v.Authority(); authority != nil && trust.External(authority.Chain()) {
		anchor, err := authority.Anchor()
		if err != nil {
			return nil, fmt.Errorf("ca show: %w", err)
		}
		chain = append(slices.Clone(chain), anchor)
	}
	return chain, nil
}

// remoteCACerts returns the certificate in the node's TLS chain that matches the CA
// hash in the access token.
func (a *app) remoteCACerts(ctx context.Context) (certs []*x509.Certificate, err error) {
	if _, err := trust.SuppliedAccessToken(a.accessToken); err == nil {
		return nil, usererr.Usagef("ca show: cannot verify the node, because the access token does not start with mkvt_; run 'sudo meshkv ca show' on a node, without an access token")
	}
	token, err := trust.ParseAccessToken(a.accessToken)
	if err != nil {
		return nil, usererr.WithFix(usererr.Usagef("access token: %w", err), usererr.CopyAccessToken)
	}
	return certs, a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		dialer, ok := c.(interface {
			DialHTTP(context.Context) (net.Conn, error)
		})
		if !ok {
			return errors.New("internal error: the connection to the node does not support HTTP; please report this as a bug")
		}
		nc, err := dialer.DialHTTP(ctx)
		if err != nil {
			return err
		}
		defer nc.Close()
		secured, ok := nc.(*tls.Conn)
		if !ok {
			return usererr.Usagef("ca show: cannot fetch the CA certificate, because a Unix socket presents no certificate; pass --addr https://HOST")
		}
		for _, cert := range secured.ConnectionState().PeerCertificates {
			if trust.HashOf(cert) == token.Authority {
				certs = append(certs, cert)
				return nil
			}
		}
		return fmt.Errorf("ca show: %w", trust.ErrForeign)
	})
}

func (a *app) certCommand() *cobra.Command {
	var valid time.Duration
	cmd := &cobra.Command{
		Use:   "cert NAME [--valid D]",
		Short: "Issue a TLS client certificate and key",
		Long: "Print a new private key and certificate for an existing client, in PEM, for applications that cannot send an access\n" +
			"token. The client's earlier access tokens and keys stay valid for one more hour. Run it on a server.",
		Example: "  meshkv cert web > web.pem\n  curl --cacert ca.pem --cert web.pem https://10.0.0.1:7951/v1/kv/endpoints/web/1",
		Args:    exactArgs("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withAdministrator(cmd.Context(), func(ctx context.Context, c administrator) error {
				if err := a.requireClient(ctx, c, args[0]); err != nil {
					return err
				}
				before, _ := findClient(ctx, c, args[0]) // only for the note
				access, err := c.ChangeAccess(ctx, args[0], client.AccessChange{Token: true, Valid: valid})
				if err != nil {
					return fmt.Errorf("cert %s: %w", display.Printable(args[0]), err)
				}
				if before.Tokens > 0 {
					a.note(notes.Replaced(before, time.Now()))
				}
				text, err := encodeClientPEM(access.Token)
				if err != nil {
					return fmt.Errorf("cert %s: %w", display.Printable(args[0]), err)
				}
				_, err = a.stdout.Write(text)
				return err
			})
		},
	}
	cmd.Flags().DurationVar(&valid, "valid", 0, "how long the cluster accepts the certificate, such as 720h (default: until it is replaced)")
	return a.clientFlags(cmd)
}

// encodeClientPEM returns the certificate and private key of an access token in PEM
// format.
func encodeClientPEM(token string) ([]byte, error) {
	t, err := trust.ParseAccessToken(token)
	if err != nil {
		return nil, err
	}
	cert, err := t.Certificate()
	if err != nil {
		return nil, err
	}
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	if err != nil {
		return nil, err
	}
	return append(trust.EncodeCertificates(cert.Certificate...), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), nil
}
