package transfer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
)

// withPrefix calls fn with the keys that an import of e writes under c.Prefix.
func (e *section) withPrefix(ctx context.Context, c *bulk.Target, in bulk.Input, fn func(c *bulk.Target, f *section) error) error {
	mounts, err := e.mountsOf(ctx, c)
	if err != nil {
		return err
	}
	source, served := e.serving(c, mounts)
	switch {
	case source != e && e.header.Consul == nil:
		c.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which has served that Consul prefix; if another one served it when the file was written, import an export of only that one",
			c.Name(), c.Prefix, source.header.Keyspace)
	case source != e:
		c.Conn.Notef("%s: the keys under %q come from the saved keyspace %s, which served that Consul prefix", c.Name(), c.Prefix, source.header.Keyspace)
	case e.header.Keyspace == c.Name():
		for _, m := range mounts {
			if m.Strong == c.Name() && strings.HasPrefix(c.Prefix, m.Prefix) {
				return usererr.Usagef("the export of %s has no keys under %q, because keyspace %s has served them; load a file that has %[3]s with 'meshkv import %s FILE', "+
					"or, if another keyspace served them when the file was written, an export of only that one",
					m.Strong, m.Prefix, display.Printable(m.Keyspace), display.ShellQuote(m.Strong+"/"+m.Prefix))
			}
		}
		fences, err := c.Fences(ctx, 0)
		if err != nil {
			return err
		}
		if fences.Protect(c.Prefix) { // elsewhere, version 0.5 accepts the command
			return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("the file is an export of all of %s, and a prefix does not select keys, so nothing was changed; "+
				"'meshkv import %[1]s FILE --dry-run' counts the keys that an import of all of it would write", c.Name())}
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

// mountsOf returns the Consul prefixes that had, or may have, left the keyspace c when e was written.
func (e *section) mountsOf(ctx context.Context, c *bulk.Target) ([]describe.Mount, error) {
	switch {
	case e.header.Format == "" || consulmount.CheckPrefix(c.Prefix) != nil:
		return nil, nil
	case c.Strong == nil:
		return e.header.Consul, nil
	case e.header.Keyspace == c.Name():
		possible, err := e.saved(c.Name()).PossibleMoves(ctx, c)
		return slices.Concat(e.header.Consul, possible), err
	}
	possible, err := describe.MaybeMoved(ctx, c, e.header.At)
	return slices.Concat(e.header.Consul, possible), err
}

// serving returns the section of the eventual keyspace that has c.Prefix among mounts. If the file
// has no such section, it returns e and false.
func (e *section) serving(c *bulk.Target, mounts []describe.Mount) (*section, bool) {
	for _, s := range append([]*section{e}, e.beside...) {
		if slices.Contains(mounts, describe.Mount{Keyspace: s.header.Keyspace, Strong: c.Name(), Prefix: c.Prefix}) {
			return s, true
		}
	}
	return e, false
}
