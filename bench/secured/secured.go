//go:build !nosecurity

// Package secured has helpers for running the benchmarks against a secured cluster.
package secured

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/meshkv/meshkv/client"
)

// CreateCA creates the certificate authority of a new cluster under dir. It returns the
// flags that make an agent a server of that cluster.
func CreateCA(ctx context.Context, bin, dir string) ([]string, error) {
	out := filepath.Join(dir, "ca")
	if output, err := exec.CommandContext(ctx, bin, "ca", "init", "--out", out).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create a CA: %w: %s", err, output)
	}
	return []string{"--authority", filepath.Join(out, "authority.pem")}, nil
}

// Token returns an access token with all permissions. It waits up to a minute for the
// agent whose data directory is dir. It also grants all permissions to local clients
// without a token, because the benchmarks read metrics without one.
func Token(ctx context.Context, dir string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		token, err := newToken(ctx, dir)
		if err == nil {
			return token, nil
		}
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("create an access token: %w", err)
		case <-tick.C:
		}
	}
}

// Dial connects to an agent with an access token, which is empty for an open cluster.
func Dial(ctx context.Context, addr, token string, o client.DialOptions) (*client.Client, error) {
	o.AccessToken = token
	return client.Dial(ctx, addr, &o)
}

func newToken(ctx context.Context, dir string) (string, error) {
	c, err := client.Dial(ctx, "unix://"+filepath.Join(dir, "meshkv.sock"), nil)
	if err != nil {
		return "", err
	}
	defer c.Close()
	all := []string{"*"}
	change := client.AccessChange{Read: all, Write: all, Admin: all}
	if _, err := c.ChangeAccess(ctx, "local", change); err != nil {
		return "", err
	}
	change.Token = true
	access, err := c.ChangeAccess(ctx, "bench", change)
	return access.Token, err
}
