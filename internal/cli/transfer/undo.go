package transfer

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/undo"
)

const (
	// roomTimeout is how long a full node gets to free the memory of the keys that an undo has deleted.
	roomTimeout = 30 * time.Second
	// endSlack covers the drift of a clock during an undo, and a write whose outcome is not known yet.
	endSlack   = time.Second
	retryDelay = 100 * time.Millisecond
	barWidth   = 20
)

var errV04 = &usererr.Error{Cause: client.ErrNotUpgraded, Text: "the target node, or those that keep the history, run version 0.4; upgrade them, or use 'meshkv keyspace rollback'"}

// UndoOptions select the changes that [Client.Undo] reverts.
type UndoOptions struct {
	Keyspace, Prefix string
	Since            client.Moment
	Request          undo.Request
	DryRun           bool // only plan
}

// Select validates the flags of an undo, and stores them in o. until may be nil.
func (o *UndoOptions) Select(since, until *client.Moment, deletes bool) error {
	switch {
	case since == nil:
		return usererr.Usagef("pass --since with the time of the first change to revert, such as 10m; 'meshkv history %s --since 1h' lists the changes", o.Keyspace)
	case o.Request.OneKey && o.Prefix == "":
		return usererr.Usagef("--exact needs a key, as in %s/KEY", o.Keyspace)
	}
	if o.Since = *since; deletes {
		o.Request.Only = undo.Delete
	}
	switch {
	case until == nil:
		return nil
	case o.Since.Node == "":
		o.Since.Node = until.Node
	case until.Node != "" && until.Node != since.Node:
		return usererr.Usagef("--since and --until name different nodes; both times must come from the history of one node")
	}
	if o.Request.UntilAgoMs = until.Ago.Milliseconds(); !until.At.IsZero() {
		o.Request.UntilMs = until.At.UnixMilli()
	}
	return nil
}

// Address formats the keys of o as arguments of a shell command.
func (o *UndoOptions) Address() string {
	address := display.ShellQuote(o.Keyspace + "/" + o.Prefix)
	if o.Request.OneKey {
		address += " --exact"
	}
	return address
}

// Undo reverts the selected changes, with ordinary writes. The node that has the history plans
// and executes them. Undo first reads the whole plan, and writes only if approve returns nil for
// it. Unless it rolls back an eventual keyspace, it then skips the keys that have changed since.
func (t *Client) Undo(ctx context.Context, o UndoOptions, approve func(Plan) error) (plan Plan, err error) {
	err = t.withPrefix(ctx, o.Keyspace, o.Prefix, func(c *bulk.Target) error {
		defer t.ShowProgress("")
		plan, err = undoIn(ctx, c, o, approve)
		return err
	})
	return plan, err
}

// undoIn is [Client.Undo] for the open keyspace named.
func undoIn(ctx context.Context, named *bulk.Target, o UndoOptions, approve func(Plan) error) (Plan, error) {
	c, mount, err := followPrefix(ctx, named, &o)
	if err != nil {
		return Plan{}, err
	}
	u := undoer{Target: c, since: o.Since, request: o.Request, bounded: o.Request.UntilMs != 0 || o.Request.UntilAgoMs != 0}
	plan, err := u.plan(ctx)
	if errors.Is(err, errV04) && o.Request.Rollback && c == named {
		return rollbackV04(ctx, c, o, approve)
	} else if err != nil {
		if errors.Is(err, client.ErrCompacted) && c != named {
			u.noteMissingHistory(ctx, mount)
		}
		return plan, err
	}
	c.Conn.ShowProgress("")
	if err := u.checkMoves(ctx, &o, mount); err != nil {
		return Plan{}, err
	}
	if c != named && u.movedMs != 0 { // the earlier changes of c were not those of Consul's keys
		u.since.At = time.UnixMilli(u.movedMs)
		if u.request.UntilMs != 0 {
			u.request.UntilMs = max(u.request.UntilMs, u.movedMs)
		}
		if plan, err = u.plan(ctx); err != nil {
			return plan, err
		}
		c.Conn.ShowProgress("")
	}
	plan.DryRun = o.DryRun
	if err := approve(plan); err != nil || o.DryRun || plan.Put+plan.Deleted == 0 {
		return plan, err
	}
	return u.execute(ctx, plan)
}

// An undoer is the state of one [Client.Undo].
type undoer struct {
	*bulk.Target
	since   client.Moment
	others  []string // see client.PastOptions.OtherKeepers
	request undo.Request
	bounded bool          // the user has given the period an end
	skew    time.Duration // of the clock of the node that has the history, rounded down
	maxSkew time.Duration // the same, rounded up

	sparesMoves bool   // as in undo.Result
	movedFrom   string // as in undo.Result
	movedMs     int64  // as in undo.Result
	returnedTo  string // as in undo.Result
}

func (u *undoer) call(ctx context.Context, op client.Operation, cursor string) (client.Past, error) {
	o := &client.PastOptions{Moment: u.since, Cursor: cursor, Undo: &u.request}
	if u.others != nil {
		o.OtherKeepers = new(u.others)
	}
	page, err := reply.Document[client.Past](u.Conn.Call(ctx, &client.Call{Op: op, Keyspace: u.Name(), Key: u.Prefix, Past: o}))
	if reply.IsUnknownOperation(err) {
		err = errV04
	} else if flag := newFlag(u.request); flag != "" && !u.request.Pinned && errors.Is(err, client.ErrBadRequest) {
		err = fmt.Errorf("%w (%s needs version 0.6 at the target node and at those that keep the history)", err, flag)
	} else if err == nil {
		u.WarnOfPlainCounters(page.Undo)
	}
	return page, err
}

// newFlag returns a flag of r that version 0.5 rejects, or "".
func newFlag(r undo.Request) string {
	switch {
	case r.NXKeys:
		return "--nx-keys"
	case r.Merge:
		return "--merge"
	case r.Late:
		return "--late"
	case r.ConsulOnly:
		return "following a Consul prefix"
	}
	return ""
}

func (u *undoer) plan(ctx context.Context) (p Plan, err error) {
	if u.request.Rollback {
		if err := requireReady(ctx, u.Target); err != nil {
			return p, err
		}
	}
	p = Plan{Result: Result{Name: u.Name()}, Differences: []KeyPlan{}, Prefix: u.Prefix, Strong: u.Strong != nil}
	for page := (client.Past{}); p.Node == "" || page.Next != ""; {
		sent := time.Now()
		if page, err = u.call(ctx, client.OpPlanUndo, page.Next); err != nil {
			return p, err
		}
		if p.Node == "" {
			u.Conn.WarnOfClockSkew(u.timestamp(), page, sent)
			u.since, u.request, u.skew = client.Moment{At: page.At, Node: page.Node}, page.Undo.Request, time.Until(page.Now)
			u.sparesMoves, u.movedFrom, u.movedMs = page.Undo.SparesMoves, page.Undo.MovedFrom, page.Undo.MovedMs
			u.returnedTo, u.maxSkew = page.Undo.ReturnedTo, page.Now.Sub(sent)
			if u.others == nil && len(page.OtherKeepers) > 0 { // the page lacks what only their histories have
				u.others, page = page.OtherKeepers, client.Past{}
				continue
			}
			p.To, p.Node, p.OtherNodes, p.Planned = page.At.UTC(), page.Node, u.others, page.Now.UTC()
		}
		p.add(page)
		p.Late, p.Equal, p.AtStart = max(p.Late, page.Late), p.Equal+page.Undo.Equal, p.AtStart+page.Undo.AtStart
		p.addRestores(page.Undo)
		u.Conn.ShowProgress("reading the history: " + display.Keys(p.Put+p.Deleted) + " to restore")
	}
	if u.bounded {
		p.Until = time.UnixMilli(u.request.UntilMs).UTC()
	}
	return p, nil
}

// timestamp returns the end of the period if that is a timestamp, and otherwise the start.
func (u *undoer) timestamp() client.Moment {
	if u.request.UntilMs == 0 {
		return u.since
	}
	return client.Moment{At: time.UnixMilli(u.request.UntilMs), Node: u.since.Node}
}

// execute has the node write the plan. It returns what the node has done, even if it fails.
func (u *undoer) execute(ctx context.Context, plan Plan) (done Plan, err error) {
	done = plan
	done.resetKeys()
	done.UndoTo = timeAt(u.skew)
	id := strings.ToLower(rand.Text()[:8])
	pass := func(deletes bool) error {
		w := &u.request.Write
		w.ID, w.Override, w.Deletes = id, u.Settings.Frozen, deletes
		return u.write(ctx, &done, plan.Put+plan.Deleted)
	}
	// A node that a runaway writer has filled takes the puts only after the deletes.
	frees := slices.ContainsFunc(plan.Differences, func(d KeyPlan) bool { return d.reason == "" && d.Current != "" })
	if frees && plan.Put > 0 {
		err = pass(true)
	}
	if err == nil {
		err = pass(false)
	}
	done.Ended = timeAt(u.maxSkew + endSlack)
	slices.SortStableFunc(done.Differences, func(a, b KeyPlan) int { return strings.Compare(a.Key, b.Key) })
	if done.Put+done.Deleted == 0 && !errors.Is(err, client.ErrUnknownOutcome) && ctx.Err() == nil {
		done.UndoTo = time.Time{}
	}
	return done, err
}

// timeAt returns the last full millisecond of a clock with the given skew.
func timeAt(skew time.Duration) time.Time {
	return time.Now().Add(skew - time.Millisecond).Truncate(time.Millisecond).UTC()
}

// write executes all pages once, and adds them to done.
func (u *undoer) write(ctx context.Context, done *Plan, total int) error {
	freed := done.Put+done.Deleted > 0
	for cursor, progress := "", time.Now(); ; {
		written := min(done.Put+done.Deleted, total)
		full := barWidth * written / total
		u.Conn.ShowProgress(fmt.Sprintf("[%s%s] %s of %s", strings.Repeat("#", full), strings.Repeat("-", barWidth-full), display.Thousands(written), display.Keys(total)))
		page, err := u.call(ctx, client.OpUndo, cursor)
		if err != nil {
			if !u.retries(err, time.Since(progress), freed) {
				return err
			}
			if err := wait.Sleep(ctx, retryDelay); err != nil {
				return err
			}
			continue
		}
		done.add(page)
		done.Client, u.request.Write.NoWait = page.Undo.Client, u.request.Write.NoWait || page.Undo.Unconfirmed
		if cursor, progress = page.Next, time.Now(); cursor == "" {
			return nil
		}
	}
}

// retries reports whether to repeat a page that has failed without writing anything.
func (u *undoer) retries(err error, waited time.Duration, freed bool) bool {
	switch {
	case errors.Is(err, client.ErrUnknownOutcome):
		return false
	case errors.Is(err, client.ErrFull):
		return freed && waited < roomTimeout
	}
	return errors.Is(err, client.ErrOverloaded) && (u.Conn.RetryTimeout == 0 || waited < u.Conn.RetryTimeout)
}
