package transfer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/display"
)

// maxPoolBytes limits the JSON of the pools in a header, which must fit in one line.
const maxPoolBytes = maxExportLine - 1<<20

var errPoolsTooLarge = errors.New("they are too large for an export")

// describe sets the description and the pools of the keyspace c. It warns about what it omits.
func (h *exportHeader) describe(ctx context.Context, c *bulk.Target, info *client.KeyspaceInfo) (err error) {
	h.Description, err = describe.Read(ctx, c.Conn, info)
	if errors.Is(err, client.ErrDenied) {
		c.Conn.Notef("warning: %s is exported without its settings: %s", c.Name(), display.Printable(err.Error()))
	} else if err != nil {
		return err
	}
	if c.Strong == nil {
		return nil
	}
	size := 0
	counts, err := describe.Pools(ctx, c.Conn, c.Name(), false, func(p describe.Pool) error {
		text, err := json.Marshal(p)
		size += len(text) + 1
		if size > maxPoolBytes {
			return errPoolsTooLarge
		}
		h.Pools = append(h.Pools, p)
		return err
	})
	switch {
	case errors.Is(err, errPoolsTooLarge), errors.Is(err, client.ErrDenied), errors.Is(err, client.ErrBadRequest): // version 0.2 cannot list pools
		h.Pools = nil
		c.Conn.Notef("warning: %s is exported without its pools: %s; 'meshkv backup' saves them", c.Name(), display.Printable(err.Error()))
	case err != nil:
		return fmt.Errorf("read the pools: %w", err)
	case counts.Bound > 0:
		c.Conn.Notef("%s: skipped %s that end with a lease session", c.Name(), display.Plural(counts.Bound, "pool block"))
	}
	return nil
}

// describeServedPrefix sets only the Consul prefix that the eventual keyspace c serves, if any.
func (h *exportHeader) describeServedPrefix(ctx context.Context, c *bulk.Target) error {
	if c.Absent {
		return nil
	}
	info, err := c.Keyspace.Info(ctx)
	if err == nil {
		h.Consul, err = describe.Served(ctx, c.Conn, &info)
	}
	return err
}

// apply gives the keyspace c the pools of the header, and calls writeKeys. If c was absent when
// the import began, it also gets the rest of the description.
func (h *exportHeader) apply(ctx context.Context, c *bulk.Target, wasAbsent, dryRun bool, writeKeys func() error) error {
	o := describe.ApplyOptions{DryRun: dryRun, WriteKeys: writeKeys}
	if wasAbsent {
		o.Settings = describe.Replace
	}
	if c.Strong != nil || c.Absent && h.Mode == client.StrongMode {
		o.Pools = h.pools()
	} else if len(h.Pools) > 0 {
		c.Conn.Notef("warning: skipped the pools of %s, because it is eventual here", c.Name())
	}
	counts, err := h.Apply(ctx, c, o)
	if counts.InUse > 0 {
		c.Conn.Notef("warning: %s: skipped %s that overlap other allocations", c.Name(), display.Plural(counts.InUse, "pool block"))
	}
	return err
}

func (h *exportHeader) pools() iter.Seq2[describe.Pool, error] {
	return func(yield func(describe.Pool, error) bool) {
		for _, p := range h.Pools {
			if !yield(p, nil) {
				return
			}
		}
	}
}
