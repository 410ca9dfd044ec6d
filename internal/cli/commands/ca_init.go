package commands

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/trust"
)

// Names of the files that "meshkv ca init" writes.
const (
	authorityFile = "authority.pem"
	joinTokenFile = "join-token"
	unsignedFile  = "unsigned.pem" // holds the CA's key until an external CA has signed its certificate
	requestFile   = "request.csr"
)

func (a *app) caInitCommand() *cobra.Command {
	var (
		out, signedFile string
		csr             bool
	)
	cmd := &cobra.Command{
		Use:   "init --out DIR [--csr | --signed FILE]",
		Short: "Create a CA and a join token before starting any node",
		Long: "Create the CA of a new secured cluster and a join token that never expires, before starting any node. This suits\n" +
			"configuration management and Kubernetes. Servers start with --authority DIR/authority.pem, all other nodes\n" +
			"with MESHKV_JOIN=TOKEN@HOST. Anyone who has authority.pem controls the cluster.\n\n" +
			"To have your own CA sign the cluster's CA: --csr writes a request for an intermediate certificate, and --signed\n" +
			"imports the result. Your CA must permit at least the name node.meshkv, and URIs, for the intermediate. If it permits no\n" +
			"further intermediates, 'meshkv ca rotate' fails; renew the certificate with 'meshkv ca extend'.\n" +
			"Nodes trust nothing else that your CA signs.",
		Example: "  meshkv ca init --out ca\n" +
			"  meshkv agent --authority ca/authority.pem --server --bootstrap-servers s1,s2,s3\n" +
			"  MESHKV_JOIN=$(cat ca/join-token)@s1 meshkv agent\n\n" +
			"  meshkv ca init --out ca --csr                # have ca/request.csr signed\n" +
			"  meshkv ca init --out ca --signed answer.pem",
		Args: exactArgs(),
		RunE: func(*cobra.Command, []string) error {
			if err := trust.CheckClock(time.Now()); err != nil {
				return fmt.Errorf("ca init: %w", err)
			}
			switch {
			case out == "":
				return usererr.Usagef("--out is missing: name the directory for %s and %s", authorityFile, joinTokenFile)
			case csr && signedFile != "":
				return usererr.Usagef("--csr and --signed are separate steps; pass only one of them")
			case csr:
				return a.writeCSR(out, time.Now())
			case signedFile != "":
				return a.importSignedCA(out, signedFile, time.Now())
			}
			authority, err := trust.NewAuthority(trust.ClusterID(rand.Uint32()), time.Now())
			if err != nil {
				return err
			}
			return a.writeCA(out, authority, time.Now())
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "directory for "+authorityFile+" and "+joinTokenFile)
	cmd.Flags().BoolVar(&csr, "csr", false, "write a certificate signing request for your own CA: "+requestFile)
	cmd.Flags().StringVar(&signedFile, "signed", "", "file with the certificate that your CA issued for the --csr request")
	return cmd
}

// writeCA writes the CA file and a join token for a new cluster into dir.
func (a *app) writeCA(dir string, authority *trust.Authority, now time.Time) error {
	text, err := authority.Encode()
	if err != nil {
		return err
	}
	join, err := authority.JoinToken(trust.JoinToken{Kind: trust.Member}, now)
	if err != nil {
		return err
	}
	if err := writeNewFiles(dir, newFile{authorityFile, text}, newFile{joinTokenFile, []byte(join.Text() + "\n")}); err != nil {
		return err
	}
	pem, token := filepath.Join(dir, authorityFile), filepath.Join(dir, joinTokenFile)
	return a.printDone(map[string]any{"cluster": authority.Cluster.String(), "authority": pem, "join_token": token},
		authority.Cluster.String(), fmt.Sprintf("cluster %v: %s is for its servers, and %s for all other nodes", authority.Cluster, pem, token))
}

// writeCSR creates a CA, and writes it into dir along with a certificate signing
// request for an external CA.
func (a *app) writeCSR(dir string, now time.Time) error {
	authority, err := trust.NewAuthority(trust.ClusterID(rand.Uint32()), now)
	if err != nil {
		return err
	}
	text, err := authority.Encode()
	if err != nil {
		return err
	}
	request, err := authority.SigningRequest()
	if err != nil {
		return err
	}
	if err := writeNewFiles(dir, newFile{unsignedFile, text}, newFile{requestFile, request}); err != nil {
		return err
	}
	path := filepath.Join(dir, requestFile)
	return a.printDone(map[string]any{"cluster": authority.Cluster.String(), "request": path}, path,
		fmt.Sprintf("have your CA sign %s as an intermediate certificate; then run: meshkv ca init --out %s --signed FILE", path, dir))
}

// importSignedCA completes the CA that writeCSR created, using the certificate in
// signedFile.
func (a *app) importSignedCA(dir, signedFile string, now time.Time) error {
	unsigned := filepath.Join(dir, unsignedFile)
	text, err := textfile.ReadFile(unsigned)
	if errors.Is(err, fs.ErrNotExist) {
		return usererr.Usagef("ca init: %s does not exist; run with --csr first", unsigned)
	}
	if err != nil {
		return fmt.Errorf("ca init: %w", err)
	}
	authority, err := trust.ParseAuthority(text)
	if err != nil {
		return fmt.Errorf("ca init: %s: %w", unsigned, err)
	}
	if text, err = textfile.ReadFile(signedFile); err != nil {
		return usererr.Usagef("ca init: --signed: %w", err)
	}
	if authority, err = authority.Signed(text, now); err != nil {
		return usererr.Usagef("ca init: --signed %s: %w", signedFile, err)
	}
	if err := a.writeCA(dir, authority, now); err != nil {
		return err
	}
	return os.Remove(unsigned)
}

type newFile struct {
	name string
	text []byte
}

// writeNewFiles creates files in dir with mode 0600. It fails rather than overwrite a
// file.
func writeNewFiles(dir string, files ...newFile) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("ca init: %w", err)
	}
	for _, file := range files {
		path := filepath.Join(dir, file.name)
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrExist) {
			return usererr.Usagef("ca init: %s already exists; choose another directory", path)
		}
		if err == nil {
			_, err = f.Write(file.text)
			err = errors.Join(err, f.Close())
		}
		if err != nil {
			return fmt.Errorf("ca init: %w", err)
		}
	}
	return nil
}
