package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// dialer returns a Dialer for the command's --addr, access token and --timeout.
func (a *app) dialer() *remote.Dialer {
	return &remote.Dialer{Addr: a.addr, AccessToken: a.accessToken, Timeout: a.timeout, Dial: a.dial, Advise: a.startAdvice}
}

// unitTimeout limits the wait for systemd when a command only wants to give advice.
const unitTimeout = 2 * time.Second

// startAdvice says what to do if the target node does not answer.
func (a *app) startAdvice() string {
	if socket, ok := strings.CutPrefix(a.addr, remote.UnixScheme); ok && agent.LacksCertificate(filepath.Dir(socket)) {
		return "the node has no certificate, and opens its socket only once it has one; if it is running, it is waiting for a server " +
			"to enroll it, or is not secured; pass its API address to --addr for its status"
	}
	var unit packaged.Unit
	if a.useLocalNode || strings.HasSuffix(a.addr, strings.TrimPrefix(defaultAPIAddr, "http://")) {
		ctx, cancel := context.WithTimeout(context.Background(), unitTimeout)
		defer cancel()
		unit, _ = a.service.Unit(ctx) // if systemd does not answer, the general advice remains
	}
	switch {
	case unit == nil:
		return "is the node running? 'meshkv dev' starts one; --addr or MESHKV_ADDR selects another"
	case unit.Failed():
		return "the meshkv service has failed; 'journalctl -u meshkv' shows why"
	case unit.Running():
		return "the meshkv service is running, but does not answer there; 'systemctl status meshkv' shows what it waits for, and --addr selects another address"
	case unit.Enabled():
		return "the meshkv service is stopped; 'sudo systemctl start meshkv' starts it"
	}
	return "the meshkv service is not enabled; 'sudo meshkv init' or 'sudo meshkv join' sets this host up"
}

// withNode connects to the node at --addr and calls fn. --timeout limits both.
func (a *app) withNode(ctx context.Context, fn func(ctx context.Context, c remote.Node) error) error {
	return a.dialer().Do(ctx, fn)
}

// withKeyspace is like withNode for a command that uses one keyspace.
func (a *app) withKeyspace(ctx context.Context, name string, fn func(ctx context.Context, ks client.Keyspace) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		ks, err := c.Keyspace(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace %s: %w", name, err)
		}
		return fn(ctx, ks)
	})
}

// withStrong is like withNode for a command that needs a strong keyspace.
func (a *app) withStrong(ctx context.Context, name string, fn func(ctx context.Context, s client.Strong) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		s, err := c.Strong(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace %s: %w", name, err)
		}
		return fn(ctx, s)
	})
}

// deadline returns a context that expires after --timeout.
func (a *app) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return a.dialer().WithTimeout(ctx)
}
