package transfer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// withPrefix calls fn with the keys that an import of e writes under c.Prefix.
func (e *section) withPrefix(ctx context.Context, c *bulk.Target, in bulk.Input, fn func(c *bulk.Target, f *section) error) error {
	source, served, err := e.sourceOfPrefix(ctx, c)
	switch {
	case err != nil:
		return err
	case source != e && e.header.Consul == nil:
		c.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which has served that Consul prefix; if another one served it when the file was written, import an export of only that one",
			c.Name(), c.Prefix, source.header.Keyspace)
	case source != e:
		c.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which served that Consul prefix", c.Name(), c.Prefix, source.header.Keyspace)
	case e.header.Keyspace == c.Name():
		for _, m := range e.header.Consul {
			if m.Strong == c.Name() && strings.HasPrefix(c.Prefix, m.Prefix) {
				return usererr.Usagef("the export of %s lacks the keys under %q, because they were in keyspace %s; load a file that has %[3]s with 'meshkv import %s FILE'",
					m.Strong, m.Prefix, display.Printable(m.Keyspace), display.ShellQuote(m.Strong+"/"+m.Prefix))
			}
		}
		c.Conn.Notef("warning: the file is an export of all of %s, and %q is prepended to each of its keys; a prefix does not select keys", c.Name(), c.Prefix)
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
		possible, err = e.saved(c.Name()).PossibleMoves(ctx, c)
	} else {
		possible, err = describe.MaybeMoved(ctx, c, e.header.At)
	}
	mounts := slices.Concat(e.header.Consul, possible)
	for _, s := range append([]*section{e}, e.beside...) {
		if slices.Contains(mounts, describe.Mount{Keyspace: s.header.Keyspace, Strong: c.Name(), Prefix: c.Prefix}) {
			return s, true, err
		}
	}
	return e, false, err
}
