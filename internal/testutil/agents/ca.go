package agents

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// A CA is the certificate authority of a secured cluster.
type CA struct {
	File      string // holds the CA's certificate and key
	JoinToken string
}

// NewCA creates a certificate authority in dir.
func NewCA(ctx context.Context, binary, dir string) (CA, error) {
	if _, err := Output(exec.CommandContext(ctx, binary, "ca", "init", "--out", dir)); err != nil {
		return CA{}, err
	}
	token, err := os.ReadFile(filepath.Join(dir, "join-token"))
	return CA{File: filepath.Join(dir, "authority.pem"), JoinToken: strings.TrimSpace(string(token))}, err
}

// JoinFlags returns the flags with which an agent joins the CA's cluster through seeds.
// A signer receives the CA key, and any other agent the join token.
func (ca CA) JoinFlags(signer bool, seeds []string) []string {
	if signer {
		return append(joinFlag("", seeds), "--authority", ca.File)
	}
	return joinFlag(ca.JoinToken+"@", seeds)
}
