package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/keypath"
	"github.com/meshkv/meshkv/internal/cli/notes"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/burst"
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

// time returns the time that f means, by the clock of the node that has returned p. If there is no
// such answer, it uses the local clock.
func (f *momentFlag) time(p client.Past) time.Time {
	return cmp.Or(p.At, f.At, time.Now().Add(-f.Ago))
}

// notePast says whose history a command has read.
func (a *app) notePast(p client.Past) { fmt.Fprintln(a.stderr, "meshkv: "+display.PastSource(p)) }

// getAt prints the value that a key had.
func (a *app) getAt(ctx context.Context, keyspace, key string, when momentFlag) error {
	return a.withNode(ctx, func(ctx context.Context, c remote.Node) error {
		sent := time.Now()
		p, err := reply.Document[client.Past](c.Call(ctx, &client.Call{Op: client.OpGetAt, Keyspace: keyspace, Key: key, Past: &client.PastOptions{Moment: *when.Moment}}))
		if err == nil {
			a.note(display.ClockSkew(*when.Moment, p, sent, time.Now()))
		} else if errors.Is(err, client.ErrNotFound) {
			a.note(notes.ClockSkew(ctx, c, keyspace, key, *when.Moment))
		}
		if err == nil && p.Late > 0 {
			a.notePast(p)
		} else if _, exact := time.Parse(time.RFC3339, strings.Split(when.text, "@")[0]); exact != nil {
			fmt.Fprintln(a.stderr, "meshkv: reading the value at "+display.Timestamp(when.time(p)))
		}
		if err == nil && p.Entry == nil { // the answer of one node, with --member
			err = client.ErrNotFound
		}
		if errors.Is(err, client.ErrNotFound) {
			a.note(notes.ServedElsewhere(ctx, c, keyspace, key, when.time(p)))
		}
		if err != nil {
			return fmt.Errorf("get %s: %w", display.Printable(keyspace+"/"+key), err)
		}
		return a.printEntry(*p.Entry)
	})
}

const (
	// maxBurstRows is how many changes of one burst a terminal shows.
	maxBurstRows = 10
	// maxBursts is how many bursts are listed with the command that undoes them.
	maxBursts = 6
)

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
	t, groups := display.NewTable(a.stdout), burst.NewGrouper(keyspace, maxBursts)
	collapse := limit == 0 && isTerminal(a.stdout)
	moves := notes.LookupMoves(ctx, conn, keyspace, prefix, since)
	var page client.Past
	var undoable time.Time // no undo reverts a change before this time
	n, moved, collapsed := 0, 0, 0
	call := &client.Call{Op: client.OpChangesSince, Keyspace: keyspace, Key: prefix, Past: &client.PastOptions{Moment: since}}
	for more := true; more; more = page.Next != "" && (limit == 0 || n < limit || groups.Open()) {
		call.Past.Cursor, call.Past.Limit = page.Next, max(limit-n, 0)
		sent := time.Now()
		if a.output == formatTable {
			page, err = burst.Read(ctx, conn, call)
		} else { // a script may poll for the changes that have arrived since its last call
			page, err = reply.Document[client.Past](conn.Call(ctx, call))
		}
		if err != nil {
			return fmt.Errorf("history: %w", err)
		}
		if call.Past.Cursor == "" {
			conn.WarnOfClockSkew(since, page, sent)
		}
		undoable = laterOf(undoable, page.From)
		for _, c := range page.Changes {
			if n++; n == 1 && a.output == formatTable {
				t.Row("TIME", "KEY", "ORIGIN", "OLD", "NEW")
			}
			byMove := moves.Made(c) // no undo reverts that, so it belongs to no burst
			switch {
			case limit > 0 && n > limit: // the command for a burst needs its start
				if !byMove {
					groups.Extend(c)
				}
			case a.output == formatJSON:
				err = display.WriteJSON(a.stdout, c)
			case a.output == formatRaw:
				_, err = fmt.Fprintln(a.stdout, display.Printable(c.Key))
			case byMove, c.RemovesKeyspace:
				if c.RemovesKeyspace {
					groups.Extend(c)
				}
				if moved++; moved > maxBurstRows && collapse {
					collapsed++
					continue
				}
				c.Client, c.Origin = "", "(move)"
				if !byMove {
					c.Origin = "(removal)"
				}
				printChange(t, c)
			case groups.Add(c) > maxBurstRows && collapse:
				collapsed++
			default:
				printChange(t, c)
			}
			if err != nil {
				return err
			}
		}
		if err := t.Flush(); err != nil {
			return err
		}
	}
	if collapsed > 0 {
		fmt.Fprintf(a.stderr, "meshkv: %s more changes of these bursts are not shown; --limit or a pipe lists them\n", display.Thousands(collapsed))
	}
	a.printBursts(slices.DeleteFunc(groups.Bursts(page), func(b burst.Burst) bool { return b.First.Before(undoable) }))
	for _, note := range moves.Notes {
		a.note(note)
	}
	if page.Gap != "" {
		return &usererr.Error{Cause: client.ErrCompacted, Text: "history: changes may be missing: " + page.Gap}
	}
	if page.Next != "" || limit > 0 && n > limit {
		fmt.Fprintln(a.stderr, "meshkv: there are more changes; raise --limit to see them")
	}
	if n == 0 && a.output == formatTable {
		a.note("no change matches" + notes.PrefixHint(keyspace, prefix))
	}
	a.notePast(page)
	if others := call.Past.OtherKeepers; others != nil {
		noteOtherKeepers(a.stderr, page.Node, *others)
	}
	return nil
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func printChange(t *display.Table, c client.PastChange) {
	origin := orUnknown(c.Origin)
	if c.Client != "" {
		origin = c.Client + "@" + origin
	} else if burst.IsExpiry(c) {
		origin = "(expired)"
	}
	t.Row(display.Timestamp(c.Time), display.Printable(c.Key), origin, display.PastValue(c.Old), display.PastValue(c.New))
	t.Continue(3, display.PastDiff(c))
}

func (a *app) printBursts(bursts []burst.Burst) {
	if len(bursts) > 0 {
		fmt.Fprintln(a.stderr, "\nTo undo the newest or the largest changes:")
	}
	for _, b := range bursts {
		fmt.Fprintf(a.stderr, "  # %s: %s\n  %s\n", display.Timestamp(b.First), b.Summary, b.Command)
	}
}
