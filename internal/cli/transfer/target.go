package transfer

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// A target is an open keyspace to export from or import into. It may be an eventual
// keyspace that does not exist yet.
type target struct {
	node        remote.Node
	ks          client.Keyspace
	strong      client.Strong // nil for an eventual keyspace
	frozen      bool
	hasSettings bool // the keyspace has non-default settings
	absent      bool // the keyspace does not exist yet
}

// withTarget connects to the node and calls fn with the named keyspace, which may be
// strong or eventual.
func (t *Client) withTarget(ctx context.Context, name string, fn func(ctx context.Context, c *target) error) error {
	node, err := t.Dialer.Connect(ctx)
	if err != nil {
		return err
	}
	defer node.Close()
	c := target{node: node}
	base, shadowed := strings.CutSuffix(name, client.EventualSuffix)
	s, err := node.Settings(ctx, base)
	switch {
	case shadowed && errors.Is(err, client.ErrNeedsEventual):
		// If a strong keyspace has taken the name of an eventual keyspace, the old
		// eventual keyspace stays readable under that name plus a suffix. This name has
		// the suffix, so the keyspace is read-only and has no settings.
		if c.ks, err = node.Keyspace(ctx, name); err != nil {
			return err
		}
		if _, err := c.ks.Info(ctx); err != nil {
			return err
		}
		return fn(ctx, &c)
	case shadowed && (err == nil || errors.Is(err, client.ErrNotFound)):
		return fmt.Errorf("%w: there is no %s, because %s is not a strong keyspace (the suffix selects an older eventual keyspace whose name a strong keyspace has taken)", client.ErrNotFound, name, base)
	case errors.Is(err, client.ErrNeedsEventual):
		if c.strong, err = node.Strong(ctx, name); err != nil {
			return err
		}
		c.ks = c.strong
		return fn(ctx, &c)
	case errors.Is(err, client.ErrNotFound):
		c.absent = true
	case err != nil:
		return err
	}
	c.frozen, c.hasSettings = s.Frozen, s != (client.KeyspaceSettings{})
	if c.ks, err = node.Keyspace(ctx, name); err != nil {
		return err
	}
	return fn(ctx, &c)
}

func (c *target) mode() string {
	if c.strong != nil {
		return modeStrong
	}
	return modeEventual
}

func (c *target) openStrong(ctx context.Context, name string) error {
	s, err := c.node.Strong(ctx, name)
	c.ks, c.strong = s, s
	return err
}
