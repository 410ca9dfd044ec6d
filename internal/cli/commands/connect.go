package commands

import (
	"context"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/advice"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// dialer returns a Dialer for the command's --addr, access token and --timeout.
func (a *app) dialer() *remote.Dialer {
	return &remote.Dialer{Addr: a.addr, AccessToken: a.accessToken, RootCAs: a.rootCAs, Timeout: a.timeout, Dial: a.dial, Advise: a.startAdvice}
}

// startAdvice says what to do if the target node does not answer.
func (a *app) startAdvice() string {
	if a.useLocalNode || strings.HasSuffix(a.addr, strings.TrimPrefix(defaultAPIAddr, "http://")) {
		return advice.Start(a.addr, &a.service, a.usedDataDir())
	}
	return advice.Start(a.addr, nil, "")
}

// withNode connects to the node at --addr and calls fn. --timeout limits both.
func (a *app) withNode(ctx context.Context, fn func(ctx context.Context, c remote.Node) error) error {
	return a.dialer().Do(ctx, fn)
}

// withKeyspace is like withNode for a command that uses one keyspace.
func (a *app) withKeyspace(ctx context.Context, name string, fn func(ctx context.Context, ks client.Keyspace) error) error {
	return a.withNodeAndKeyspace(ctx, name, func(ctx context.Context, _ remote.Node, ks client.Keyspace) error { return fn(ctx, ks) })
}

// withNodeAndKeyspace is like withKeyspace, and also passes the connection to fn.
func (a *app) withNodeAndKeyspace(ctx context.Context, name string, fn func(context.Context, remote.Node, client.Keyspace) error) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		ks, err := c.Keyspace(ctx, name)
		if err != nil {
			return fmt.Errorf("open keyspace %s: %w", name, err)
		}
		return fn(ctx, c, ks)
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
