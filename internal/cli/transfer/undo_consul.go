package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/consulmount"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// This file makes an undo or a rollback of a strong keyspace follow the prefixes of Consul's keys.
// Each keyspace has the history of a prefix only for the time that it has served that prefix.

// followPrefix returns the keyspace that has the keys of o now, and changes o to name them there.
// The mount is zero if that keyspace is c.
func followPrefix(ctx context.Context, c *bulk.Target, o *UndoOptions) (_ *bulk.Target, mount consulmount.Mount, err error) {
	c.WarnOfUnfenced(ctx)
	fences, err := c.Fences(ctx, 0)
	i := slices.IndexFunc(fences, func(f bulk.Fence) bool {
		return f.Phase == consulmount.InEventual && strings.HasPrefix(o.Prefix, f.Prefix)
	})
	if err != nil || i < 0 {
		return c, mount, err
	}
	mount = fences[i].Mount(c.Name())
	*o = o.movedTo(mount)
	o.Request.ConsulOnly = true
	c.Conn.Notef("the Consul prefix %q has moved, so this applies to %s", mount.Prefix, o.Address())
	c, err = c.Conn.OpenPrefix(ctx, o.Keyspace, o.Prefix)
	return c, mount, err
}

// movedTo returns the part of o that m serves, as a selection of the eventual keyspace.
func (o UndoOptions) movedTo(m consulmount.Mount) UndoOptions {
	o.Keyspace = m.Keyspace
	if o.Prefix = o.under(m.Prefix); o.Request.OneKey && o.Prefix == "" {
		o.Prefix = consulmount.FolderKey
	}
	return o
}

// under returns what o.Prefix has beyond a prefix that it overlaps.
func (o *UndoOptions) under(prefix string) string { return o.Prefix[min(len(prefix), len(o.Prefix)):] }

// checkMoves fails if the plan may revert a move. Otherwise it tells the user how to repair what the
// plan skips because of one. followed is the result of followPrefix.
func (u *undoer) checkMoves(ctx context.Context, o *UndoOptions, followed consulmount.Mount) error {
	if u.Strong != nil {
		return u.noteFences(ctx, o)
	}
	if !u.sparesMoves {
		return u.refuseMove(ctx, followed)
	}
	under := o.Prefix
	if under == consulmount.FolderKey {
		under = ""
	} else if strings.HasPrefix(under, consulmount.Reserved) { // no Consul key is selected
		return nil
	}
	if u.returnedTo != "" {
		return u.noteCopy(ctx, *o, under)
	}
	mount := followed
	if u.movedFrom != "" {
		mount.Keyspace = u.Name()
		mount.Strong, mount.Prefix, _ = strings.Cut(u.movedFrom, "/")
	}
	if mount.Prefix == "" {
		return nil
	}
	return u.noteEarlierPlace(ctx, mount, under, u.movedFrom != "")
}

// noteMissingHistory tells the user how to get the keys of a time that the eventual keyspace of m
// has no history for, if the prefix was not there yet.
func (u *undoer) noteMissingHistory(ctx context.Context, m consulmount.Mount) {
	if u.since.At.IsZero() { // no plan has resolved it
		u.since.At = time.Now().Add(-u.since.Ago)
	}
	under := u.Prefix
	if under == consulmount.FolderKey {
		under = ""
	}
	if advice, elsewhere, err := u.adviseEarlierPlace(ctx, m, under); err == nil && elsewhere {
		u.Conn.Notef("the Consul prefix %q was in another keyspace at the start of this period. %s", m.Prefix, advice)
	}
}

// noteCopy tells the user how to repair Consul's keys, of which o selects only a copy.
func (u *undoer) noteCopy(ctx context.Context, o UndoOptions, under string) error {
	var m consulmount.Mount
	m.Strong, m.Prefix, _ = strings.Cut(u.returnedTo, "/")
	advice, elsewhere, err := u.adviseEarlierPlace(ctx, m, under)
	if err != nil || !elsewhere {
		o.Keyspace, o.Prefix = m.Strong, m.Prefix+under
		advice = "To repair their keys, run: " + o.command()
	}
	u.Conn.Notef("warning: the Consul prefix %q has moved back to keyspace %s, so this changes only the copy in %s, which Consul's clients do not read. %s",
		m.Prefix, m.Strong, u.Name(), advice)
	return ctx.Err()
}

// refuseMove fails if a plan of version 0.5 may delete the keys that a move has copied.
func (u *undoer) refuseMove(ctx context.Context, followed consulmount.Mount) error {
	if followed.Prefix == "" {
		since := &client.PastOptions{Moment: u.since, Limit: 1}
		page, err := reply.Document[client.Past](u.Conn.Call(ctx, &client.Call{Op: client.OpChangesSince, Keyspace: u.Name(), Key: consulmount.CopiesKey, Past: since}))
		if errors.Is(err, client.ErrDenied) {
			return nil
		} else if err != nil || len(page.Changes) == 0 {
			return err
		}
	}
	return &usererr.Error{Cause: client.ErrNotUpgraded, Text: fmt.Sprintf(
		"the target node or node %s runs version 0.5, which reverts the move of a Consul prefix, and so deletes its keys; upgrade them, or run the command for keyspace %s with a time after the move",
		u.since.Node, u.Name())}
}

// noteFences tells the user how to repair the prefixes that the plan of a strong keyspace skips,
// because they are or were in an eventual keyspace.
func (u *undoer) noteFences(ctx context.Context, o *UndoOptions) error {
	for _, prefix := range u.request.Fences {
		mount := consulmount.Mount{Strong: u.Name(), Prefix: string(prefix)}
		if o.Request.OneKey && !strings.HasPrefix(o.Prefix, mount.Prefix) {
			continue
		}
		known, err := u.findServing(ctx, &mount)
		switch {
		case err != nil:
			return err
		case !known:
			u.Conn.Notef("warning: the Consul prefix %q has moved to or from an eventual keyspace, which this client cannot see, so this skips its keys; repeat the command with read permission on all of %s", mount.Prefix, mount.Strong)
			continue
		case mount.Keyspace != "":
			moved := o.movedTo(mount)
			u.Conn.Notef("warning: the Consul prefix %q has moved to the eventual keyspace %s, so this skips its keys; repeat the command as: %s", mount.Prefix, mount.Keyspace, moved.command())
			continue
		}
		if err := u.noteEarlierPlace(ctx, mount, o.under(mount.Prefix), true); err != nil {
			return err
		}
	}
	return nil
}

// findServing sets m.Keyspace if an eventual keyspace has the prefix now. A client that may not read
// the fences sees only the keyspaces that it may read.
func (u *undoer) findServing(ctx context.Context, m *consulmount.Mount) (known bool, err error) {
	if !u.HidesFences(ctx) {
		fences, err := u.Fences(ctx, 0)
		if i := slices.IndexFunc(fences, func(f bulk.Fence) bool { return f.Prefix == m.Prefix }); i >= 0 {
			m.Keyspace = fences[i].Keyspace
		}
		return true, err
	}
	infos, err := u.Conn.Keyspaces(ctx)
	if i := slices.IndexFunc(infos, func(info client.KeyspaceInfo) bool { return info.ConsulPrefix == m.Prefix }); i >= 0 {
		m.Keyspace = infos[i].Name
	}
	return m.Keyspace != "", err
}

// command formats o as a command line.
func (o *UndoOptions) command() string {
	moment := func(at time.Time, ago time.Duration) string {
		if at.IsZero() {
			at = time.Now().Add(-ago)
		}
		return display.Timestamp(at)
	}
	q, since := &o.Request, moment(o.Since.At, o.Since.Ago)
	words := []string{"meshkv undo", o.Address(), "--since", since}
	if q.Rollback {
		words = []string{"meshkv keyspace rollback", o.Keyspace, "--prefix=" + display.ShellQuote(o.Prefix), "--to", since}
	}
	add := func(set bool, args ...string) {
		if set {
			words = append(words, args...)
		}
	}
	add(q.UntilMs != 0, "--until", moment(time.UnixMilli(q.UntilMs), 0))
	add(q.UntilMs == 0 && q.UntilAgoMs != 0, "--until", moment(time.Time{}, time.Duration(q.UntilAgoMs)*time.Millisecond))
	add(q.Client != "", "--client", display.ShellQuote(q.Client))
	add(q.Node != "", "--node", display.ShellQuote(q.Node))
	add(q.Only == undo.Delete, "--deletes")
	add(q.Late, "--late")
	add(q.Merge, "--merge")
	add(q.NXKeys, "--nx-keys")
	add(o.DryRun, "--dry-run")
	return strings.Join(words, " ")
}

// noteEarlierPlace tells the user how to get the keys under m.Prefix+under as they were at the start
// of the period, if the prefix has moved since. m.Keyspace is empty if the strong keyspace has them
// now. moved is true if the plan has found a move.
func (u *undoer) noteEarlierPlace(ctx context.Context, m consulmount.Mount, under string, moved bool) error {
	const lead = "warning: the Consul prefix %q has been in another keyspace during this period, and this skips the changes that were made there"
	switch advice, elsewhere, err := u.adviseEarlierPlace(ctx, m, under); {
	case err != nil && moved: // the undo of an eventual keyspace needs no server
		u.Conn.Notef(lead+"; its keys from the start cannot be read: %s", m.Prefix, display.Printable(err.Error()))
	case err == nil && (elsewhere || moved):
		u.Conn.Notef(lead+". %s", m.Prefix, advice)
	}
	return ctx.Err()
}

// adviseEarlierPlace returns the advice of noteEarlierPlace, and whether the prefix was in another
// keyspace at the start of the period than now.
func (u *undoer) adviseEarlierPlace(ctx context.Context, m consulmount.Mount, under string) (advice string, elsewhere bool, err error) {
	strong := bulk.Target{Conn: u.Conn, Keyspace: client.NewKeyspace(u.Conn, m.Strong), Strong: u.Conn.Strong(m.Strong)}
	start := u.since.At
	if !u.request.Rollback { // an undo also reverts the changes at that very time
		start = start.Add(-time.Millisecond)
	}
	fences, err := strong.FencesAt(ctx, client.Past{At: start})
	if err != nil {
		return "", false, err
	}
	place := func(eventual string) string {
		switch {
		case eventual == "":
			return display.ShellQuote(m.Strong + "/" + m.Prefix + under)
		case under == "" && u.request.OneKey:
			return display.ShellQuote(eventual + "/" + consulmount.FolderKey)
		}
		return display.ShellQuote(eventual + "/" + under)
	}
	source, at := place(""), display.Timestamp(start)
	if i := slices.IndexFunc(fences, func(f bulk.Fence) bool { return f.Prefix == m.Prefix && f.Phase != consulmount.InStrong }); i >= 0 {
		source = place(fences[i].Keyspace)
	}
	destination := place(m.Keyspace)
	advice = fmt.Sprintf("To give the selected keys their values from the start, whoever has changed them since, run: meshkv export %s --at %s > FILE && meshkv import %s FILE",
		source, at, destination)
	if u.request.OneKey {
		advice = fmt.Sprintf("To see the value from the start, run: meshkv get %s --at %s", source, at)
	}
	return advice, source != destination, nil
}
