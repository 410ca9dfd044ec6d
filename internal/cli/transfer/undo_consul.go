package transfer

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// This file makes an undo or a rollback of a strong keyspace follow the prefixes of Consul's keys.
// Each keyspace has the history of a prefix only for the time that it has served that prefix.

// followPrefix returns the keyspace that has the keys of o now, and changes o to name them there.
func followPrefix(ctx context.Context, c *bulk.Target, o *UndoOptions) (*bulk.Target, error) {
	fences, err := c.Fences(ctx, 0)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(fences, func(f bulk.Fence) bool {
		return f.Phase == consulmount.InEventual && strings.HasPrefix(o.Prefix, f.Prefix)
	})
	if i < 0 {
		return c, nil
	}
	mount := fences[i].Mount(c.Name())
	if err := noteEarlierPlace(ctx, c, o, mount.Prefix, mount.Keyspace); err != nil {
		return nil, err
	}
	if o.Request.OneKey {
		o.Prefix = mount.Stored(o.Prefix)
	} else {
		o.Prefix = strings.TrimPrefix(o.Prefix, mount.Prefix)
	}
	o.Keyspace = mount.Keyspace
	c.Conn.Notef("the Consul prefix %q has moved, so this applies to %s", mount.Prefix, o.Address())
	return c.Conn.OpenPrefix(ctx, o.Keyspace, o.Prefix)
}

// noteMovedPrefixes tells the user how to repair the prefixes that a plan of the strong keyspace c
// skips, because they are or were in an eventual keyspace.
func noteMovedPrefixes(ctx context.Context, c *bulk.Target, o *UndoOptions, prefixes [][]byte) error {
	if len(prefixes) == 0 {
		return nil
	}
	fences, err := c.Fences(ctx, 0)
	if err != nil {
		return err
	}
	for _, p := range prefixes {
		prefix, serving := string(p), ""
		if i := slices.IndexFunc(fences, func(f bulk.Fence) bool { return f.Prefix == prefix }); i >= 0 {
			serving = fences[i].Keyspace
			c.Conn.Notef("warning: this skips the keys under %q, because they are in the eventual keyspace %s; repeat the command for that keyspace", prefix, serving)
		}
		if err := noteEarlierPlace(ctx, c, o, prefix, serving); err != nil {
			return err
		}
	}
	return nil
}

// noteEarlierPlace tells the user how to get the keys that a prefix had at the start of the period,
// unless the eventual keyspace that is serving it now had them then.
func noteEarlierPlace(ctx context.Context, c *bulk.Target, o *UndoOptions, prefix, serving string) error {
	start := o.Since.At
	if start.IsZero() {
		start = time.Now().Add(-o.Since.Ago)
	}
	fences, err := c.FencesAt(ctx, client.Past{At: start})
	unknown := errors.Is(err, client.ErrCompacted)
	if err != nil && !unknown {
		return err
	}
	source, destination := c.Name(), c.Name()
	if i := slices.IndexFunc(fences, func(f bulk.Fence) bool { return f.Prefix == prefix && f.Phase != consulmount.InStrong }); i >= 0 {
		source, destination = fences[i].Keyspace, display.ShellQuote(c.Name()+"/"+prefix)
	}
	const lead = "warning: the Consul prefix %q has been in another keyspace during this period, and this skips the changes that were made there"
	switch {
	case source == serving:
	case unknown && serving != "": // that keyspace's plan lists the keys that a move has written
	case unknown:
		c.Conn.Notef(lead+"; repeat the command with a time after the last move", prefix)
	default:
		c.Conn.Notef(lead+". To put back all keys that %s had at the start, run: meshkv export %[2]s --at %s > FILE && meshkv import %s FILE",
			prefix, source, display.Timestamp(start), destination)
	}
	return nil
}
