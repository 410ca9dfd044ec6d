package transfer

import (
	"context"
	"errors"
	"iter"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/consulroute"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// cutPrefix turns the header and the keys of an export into those of c.Prefix, which is the inverse
// of section.withKeyPrefix. past is zero for an export of the present.
func cutPrefix(ctx context.Context, c *bulk.Target, head *exportHeader, keys iter.Seq2[bulk.KeyState, error], past client.Past) (iter.Seq2[bulk.KeyState, error], error) {
	head.Keyspace += "/" + c.Prefix // so that no rollback mistakes the file for the whole keyspace
	if c.Strong != nil && c.HidesFences(ctx) {
		if err := head.guessMoves(ctx, c, keys); err != nil {
			return nil, err
		}
	}
	for _, m := range head.Consul {
		if consulmount.Overlaps(m.Prefix, c.Prefix) {
			head.Partial = true
			c.Conn.Notef("warning: the export lacks the keys under %q, because they are in keyspace %s", m.Prefix, m.Keyspace)
		}
	}
	head.Consul = nil
	flags, err := flagsAt(ctx, c, past)
	if errors.Is(err, client.ErrDenied) {
		c.Conn.Notef("this client may not read all of %s, so if that keyspace serves a Consul prefix, the export lacks the keys' flags", c.Name())
	} else if err != nil {
		return nil, err
	}
	mount := consulmount.Mount{Prefix: c.Prefix}
	return func(yield func(bulk.KeyState, error) bool) {
		for k, err := range bulk.WithFlags(keys, flags) {
			if err == nil && strings.HasPrefix(k.Key, c.Prefix) {
				k.Key = mount.Stored(k.Key)
				for i := range k.Changes {
					k.Changes[i].Key = k.Key
				}
			}
			if !yield(k, err) {
				return
			}
		}
	}, nil
}

// guessMoves lists the moved prefixes for a client that may not read the fences of c. It sees only the
// prefixes that its eventual keyspaces serve now, and not their strong keyspace, but the exported keys include none under a prefix of c.
func (h *exportHeader) guessMoves(ctx context.Context, c *bulk.Target, keys consulroute.Keys) error {
	infos, err := c.Conn.Keyspaces(ctx)
	if err != nil {
		return err
	}
	for _, info := range infos {
		if info.ConsulPrefix == "" || !consulmount.Overlaps(info.ConsulPrefix, c.Prefix) {
			continue
		}
		occupied, err := consulroute.HasPrefix(keys, max(info.ConsulPrefix, c.Prefix)) // the longer prefix
		if err != nil {
			return err
		}
		if !occupied {
			h.Consul = append(h.Consul, describe.Mount{Keyspace: info.Name, Prefix: info.ConsulPrefix})
		}
	}
	if len(h.Consul) == 0 {
		c.Conn.Notef("this client may not read all of %s, so it cannot tell whether the export lacks a Consul prefix that has moved to an eventual keyspace", c.Name())
	}
	return nil
}

// flagsAt returns the Consul flags that an eventual keyspace had at the time of past, or has now.
func flagsAt(ctx context.Context, c *bulk.Target, past client.Past) (flags consulmount.Flags, err error) {
	if c.Strong != nil {
		return nil, nil
	}
	if past.At.IsZero() {
		return consulmount.ReadAllFlags(ctx, c.Keyspace)
	}
	record := *c
	record.Prefix = consulmount.FlagsKey
	keys, _, err := record.KeysAt(ctx, client.Moment{At: past.At, Node: past.Node})
	if err != nil {
		return nil, err
	}
	flags = make(consulmount.Flags)
	for k, err := range keys {
		if err != nil {
			return nil, err
		}
		for i := range k.Changes {
			flags.Add(&k.Changes[i].Change)
		}
	}
	return flags, nil
}
