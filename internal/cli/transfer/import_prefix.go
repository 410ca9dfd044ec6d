package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/format/consulmount"
)

// withPrefix calls fn with the keys that an import of e writes under c.Prefix.
func (e *section) withPrefix(ctx context.Context, c *bulk.Target, in bulk.Input, fn func(c *bulk.Target, f *section) error) error {
	source, served, err := e.sourceOfPrefix(ctx, c)
	switch {
	case err != nil:
		return err
	case source != e:
		c.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which has served that Consul prefix", c.Name(), c.Prefix, source.header.Keyspace)
	case e.header.Keyspace == c.Name():
		if nested, err := e.saved(c.Name()).HasKeys(c.Prefix); err != nil {
			return err
		} else if nested {
			c.Conn.Notef("warning: the file is an export of all of %s, and %q is prepended to each of its keys; a prefix does not select keys", c.Name(), c.Prefix)
		}
	}
	if source.lines == 0 {
		return fn(c, source)
	}
	prefixed, err := source.withKeyPrefix(c.Prefix, served)
	if err != nil {
		return fmt.Errorf("%s cannot be imported under this prefix, and nothing was changed: %w", in.Name(), err)
	}
	defer prefixed.close()
	prefixed.sections[0].header = source.header
	prefixed.sections[0].header.Consul = []describe.Mount{} // the keys have other names now
	return fn(c, prefixed.sections[0])
}

// sourceOfPrefix returns the section of the eventual keyspace that served the Consul prefix c.Prefix
// when the file was written. If the file has no such section, it returns e, and served is false.
func (e *section) sourceOfPrefix(ctx context.Context, c *bulk.Target) (source *section, served bool, err error) {
	if c.Strong == nil || e.header.Format == "" || consulmount.CheckPrefix(c.Prefix) != nil {
		return e, false, nil
	}
	var possible []describe.Mount
	if e.header.Keyspace == c.Name() {
		possible, err = e.saved(c.Name()).FindMoves(ctx, c)
	} else {
		possible, _, err = describe.MaybeMoved(ctx, c, e.header.At)
	}
	mounts := slices.Concat(e.header.Consul, possible)
	for _, s := range append([]*section{e}, e.beside...) {
		if slices.Contains(mounts, describe.Mount{Keyspace: s.header.Keyspace, Strong: c.Name(), Prefix: c.Prefix}) {
			return s, true, err
		}
	}
	return e, false, err
}
