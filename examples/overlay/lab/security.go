//go:build linux

package lab

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

// authorityDir returns the directory with the CA and the join token, laid out as by
// "meshkv ca init".
func (d Dir) authorityDir() string  { return filepath.Join(string(d), "ca") }
func (d Dir) authorityFile() string { return filepath.Join(d.authorityDir(), "authority.pem") }
func (d Dir) joinTokenFile() string { return filepath.Join(d.authorityDir(), "join-token") }

// createCA creates the cluster's CA, and the join token for hosts that are not servers.
func (d Dir) createCA() error {
	now := time.Now()
	authority, err := trust.NewAuthority(trust.ClusterID(rand.Uint32()), now)
	if err != nil {
		return err
	}
	text, err := authority.Encode()
	if err != nil {
		return err
	}
	token, err := authority.JoinToken(trust.JoinToken{Kind: trust.Member}, now)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(d.authorityDir(), 0o700), os.WriteFile(d.authorityFile(), text, 0o600), os.WriteFile(d.joinTokenFile(), []byte(token.Text()), 0o600))
}

// configureMembership sets a node's role and credentials in config. Servers get the CA,
// and the other hosts get a join token.
func (d Dir) configureMembership(s *State, config *node.Config) error {
	servers := s.Servers()
	if slices.Contains(servers, config.Name) {
		config.Server, config.BootstrapServers = true, servers
	}
	switch {
	case s.Insecure:
		config.Insecure, config.Cluster = true, "overlay-lab"
	case config.Server:
		config.Authority = d.authorityFile()
	default:
		token, err := os.ReadFile(d.joinTokenFile())
		if err != nil {
			return fmt.Errorf("join token: %w", err)
		}
		for i, host := range config.Join {
			config.Join[i] = strings.TrimSpace(string(token)) + "@" + host
		}
	}
	return nil
}
