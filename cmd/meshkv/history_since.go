package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

const momentUsage = "a duration ago (10m, 1d), a local time of day (14:05), a timestamp (2026-01-02T15:04:05Z) or Unix seconds"

// A momentFlag is a flag that holds a time in the past. Its Moment is nil unless it was set.
type momentFlag struct {
	*client.Moment
	text string
}

func (f *momentFlag) String() string { return f.text }
func (f *momentFlag) Type() string   { return "time" }

func (f *momentFlag) Set(text string) error {
	m, err := client.ParseMoment(text)
	if err != nil {
		return errors.New("use " + momentUsage)
	}
	f.Moment, f.text = &m, text
	return nil
}

// notePast says whose history a command has read.
func (a *app) notePast(p client.Past) { fmt.Fprintln(a.stderr, "meshkv: "+display.PastSource(p)) }

// getAt prints the value that a key had.
func (a *app) getAt(ctx context.Context, keyspace, key string, when client.Moment) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		p, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpGetAt, Keyspace: keyspace, Key: key, Past: &client.PastOptions{Moment: when}}))
		if err == nil && p.Entry == nil { // the answer of one node, with --member
			err = client.ErrNotFound
		}
		if err != nil {
			return fmt.Errorf("get %s: %w", display.Printable(keyspace+"/"+key), err)
		}
		if p.Late > 0 {
			a.notePast(p)
		}
		return a.printEntry(*p.Entry)
	})
}

// printChangesSince prints up to limit changes to the keys under address, newest first. If changes
// may be missing, it prints the others and then fails.
func (a *app) printChangesSince(ctx context.Context, address string, since client.Moment, limit int) error {
	keyspace, prefix, err := keypath.ParsePrefix(address)
	if err != nil {
		return err
	}
	conn, closer, err := a.transferClient().Connect(ctx)
	if err != nil {
		return err
	}
	defer closer.Close()
	t := display.NewTable(a.stdout)
	var page client.Past
	for n, first := 0, true; first || page.Next != "" && (limit == 0 || n < limit); first = false {
		o := client.PastOptions{Moment: since, Cursor: page.Next, Limit: max(limit-n, 0)}
		if page, err = reply.Document[client.Past](conn.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Key: prefix, Past: &o})); err != nil {
			return fmt.Errorf("history: %w", err)
		}
		for _, c := range page.Changes {
			if n++; n == 1 && a.output == formatTable {
				t.Row("TIME", "KEY", "ORIGIN", "OLD", "NEW")
			}
			switch a.output {
			case formatJSON:
				err = display.WriteJSON(a.stdout, c)
			case formatRaw:
				_, err = fmt.Fprintln(a.stdout, display.Printable(c.Key))
			default:
				t.Row(display.Timestamp(c.Time), display.Printable(c.Key), orUnknown(c.Origin), pastValue(c.Old), pastValue(c.New))
			}
			if err != nil {
				return err
			}
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	if page.Gap != "" {
		return &usererr.Error{Cause: client.ErrCompacted, Text: "history: earlier changes may be missing: " + page.Gap}
	}
	if page.Next != "" {
		fmt.Fprintln(a.stderr, "meshkv: there are more changes; raise --limit to see them")
	}
	a.notePast(page)
	return nil
}

func pastValue(v *client.PastValue) string {
	switch {
	case v == nil:
		return "(none)"
	case v.Type != client.TypeRegister:
		return v.Type.String() + " " + display.Shorten(v.Value)
	}
	return display.Shorten(v.Value)
}
