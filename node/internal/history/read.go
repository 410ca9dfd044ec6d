package history

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node/internal/replicas"
	"github.com/meshkv/meshkv/node/strong"
)

// pageKeys is how many keys a page covers at most.
const pageKeys = 10_000

// erasedText stands in a list of changes for a value that was erased.
const erasedText = "(erased)"

// A source is the replica whose history a reader reads.
type source interface {
	undolog.Live
	// Resolve returns the value of a key that had the given cells at atMs; see keyspace.Undo.Resolve.
	Resolve(cells []*crdt.Cell, atMs int64) (*client.Entry, []client.Change, error)
	// Writer returns the name of the node that has written as inc.
	Writer(inc crdt.Inc) string
}

// A reader fills one page from this node's history of a keyspace.
type reader struct {
	*page
	call     *client.Call
	source   source
	replica  *replicas.Replica // nil if the keyspace is strong
	space    *strong.Space     // nil if the keyspace is eventual
	log      *undolog.Log
	query    undolog.Query
	coverage undolog.Coverage // set by the methods that read the log

	removed    *undolog.Log   // see Keeper.findRemoved
	undoable   *undolog.Reach // the part of removed that an undo can read together with log, or nil
	continues  bool           // an undo from the page's time can read both logs
	removedGap string         // explains why it cannot
	restoredMs int64          // see system.Restore.EndMs
}

// read fills p. For an eventual keyspace, the error matches client.ErrNotFound if this node does not
// keep the history.
func (k *Keeper) read(ctx context.Context, c *client.Call, p *page) (err error) {
	r := reader{page: p, call: c, query: undolog.Query{AtMs: p.start.AtMs, Prefix: c.Key}}
	if k.cfg.Strong.Exists(c.Keyspace) {
		err = k.openStrong(ctx, &r)
	} else {
		err = k.openEventual(&r)
	}
	if err == nil {
		err = p.checkPast()
	}
	if err != nil {
		return err
	}
	k.findRemoved(&r)
	readsState := c.Op == client.OpGetAt || c.Op == client.OpListAt
	switch {
	case r.removed != nil && (readsState || p.start.Removed && c.Op == client.OpChangesSince):
		r.enterRemoved()
	case p.start.Removed:
		return errNoHistory(c.Keyspace, "the history from before its removal has just ended")
	}
	if err := k.borrow(&r); err != nil {
		return err
	}
	switch c.Op {
	case client.OpChangesSince:
		err = r.changes(ctx)
	case client.OpPlanUndo, client.OpUndo:
		err = k.undo(ctx, &r)
	case client.OpGetAt:
		err = r.entry(ctx)
	case client.OpListAt:
		err = r.contents(ctx)
	default:
		return fmt.Errorf("%w: this node does not know the operation %v", client.ErrBadRequest, c.Op)
	}
	switch {
	case readsState && r.coverage.Gap != "":
		return errNoHistory(c.Keyspace, "at node "+r.Node+", "+r.coverage.Gap)
	case err != nil:
	case !readsState:
		k.offerLenders(ctx, &r)
	case r.space != nil && c.Op == client.OpGetAt:
		return checkEntry(r.Entry) // for an eventual keyspace, the node that has asked the keepers does this
	}
	return err
}

// setCoverage adds to the page what the log says about its completeness.
func (r *reader) setCoverage(c undolog.Coverage) {
	if r.space != nil {
		checkClock(&c, r.Now)
	}
	c.Whole = c.Whole && !followsRemoval(idOf(cmp.Or(r.query.Predecessor, r.log)))
	switch {
	case r.removed == nil, r.removed == r.log, r.query.Predecessor != nil:
	case r.undoable != nil && r.call.Op == client.OpChangesSince: // the next pages read r.removed
		c = c.Continuing(*r.undoable, r.start.AtMs)
	case len(c.Gaps) == 1 && !r.continues:
		c.Gap = r.removedGap
	}
	if r.coverage, r.Late, r.Repaired = c, c.Late, c.Repaired; c.Gap == "" || c.Whole {
		return
	}
	if r.Gap = "at node " + r.Node + ", " + c.Gap; c.FromMs > r.start.AtMs {
		r.From = time.UnixMilli(c.FromMs)
	}
	for _, g := range c.Gaps {
		gap := client.PastGap{To: time.UnixMilli(g.ToMs), Reason: g.Reason}
		if g.FromMs != 0 {
			gap.From = time.UnixMilli(g.FromMs)
		}
		r.Gaps = append(r.Gaps, gap)
	}
}

// eachKey calls visit for the keys of the page, in order: those that have changed since the page's
// time and, unless changedOnly is set, the live ones. If visit returns false, it must have ended the
// page. eachKey does not refuse to read across a gap.
func (r *reader) eachKey(ctx context.Context, changedOnly bool, visit func(*undolog.Timeline) (more bool, err error)) error {
	keys := 0
	_, coverage, err := r.log.Keys(ctx, r.query, r.start.Key, changedOnly, r.source, func(t *undolog.Timeline) (bool, error) {
		if r.start.Done && t.Key == r.start.Key {
			return true, nil
		}
		if keys++; keys > pageKeys {
			r.continueAt(cursor{Key: t.Key})
			return false, nil
		}
		return visit(t)
	})
	if r.setCoverage(coverage); r.start.Node != "" {
		r.Late = 0 // the first page has counted those of all keys
	}
	return err
}

// nodeOf returns the node that has made a change, or "" if it is unknown.
func (r *reader) nodeOf(by author.Author, writer crdt.Inc) string {
	if by.Node == "" && writer != 0 {
		return r.source.Writer(writer)
	}
	return by.Node
}

func (r *reader) entry(ctx context.Context) error {
	r.query.Exact = true
	return r.eachKey(ctx, false, func(t *undolog.Timeline) (bool, error) {
		cells, large, err := r.rewind(ctx, t)
		large.close()
		if err == nil && t.Erased() {
			err = errNoHistory(r.call.Keyspace, "the value that the key had then was erased")
		}
		if err == nil && len(cells) > 0 {
			r.Entry, _, err = r.source.Resolve(cells, r.query.AtMs)
		}
		return err == nil, err
	})
}

func (r *reader) contents(ctx context.Context) error {
	if resumed, err := r.resumeContents(); resumed {
		return err
	}
	return r.eachKey(ctx, false, func(t *undolog.Timeline) (bool, error) {
		cells, large, err := r.rewind(ctx, t)
		if err == nil && t.Erased() {
			err = errNoHistory(r.call.Keyspace, fmt.Sprintf("the value that key %q had then was erased; choose a later time or another prefix, or use 'meshkv undo', which skips that key", t.Key))
		}
		if err != nil || len(cells) == 0 {
			large.close()
			return err == nil, err
		}
		_, changes, err := r.source.Resolve(cells, r.query.AtMs)
		if err != nil {
			large.close()
			return false, fmt.Errorf("read key %q: %w", t.Key, err)
		}
		skip := 0
		if t.Key == r.start.Key {
			skip = r.start.Skip
		}
		if large != nil {
			large.expiry = slices.DeleteFunc(changes, func(c client.Change) bool { return c.Verb != client.VerbExpire })
			return r.addLarge(t.Key, large, skip)
		}
		for i, change := range changes {
			if i < skip {
				continue
			}
			if r.full(cursor{Key: t.Key, Skip: i}) {
				return false, nil
			}
			r.addContent(change)
		}
		return true, nil
	})
}

func (r *reader) changes(ctx context.Context) error {
	var from *undolog.Cursor
	if r.start.Position != (undolog.Position{}) {
		from = &undolog.Cursor{Position: r.start.Position, Key: r.start.Key}
	}
	next, coverage, err := r.log.Changes(ctx, r.query, from, r.limit, r.source, func(c undolog.Change) bool {
		if r.bytes >= pageBytes {
			return false
		}
		r.addVisible(c)
		return true
	})
	if r.setCoverage(coverage); next != nil {
		r.continueAt(cursor{Position: next.Position, Key: next.Key})
	} else if r.removed != nil && r.removed != r.log {
		r.continueAt(cursor{Removed: true})
	}
	if r.log == r.removed && r.Gap == "" && !r.continues { // clients report the gap of the last page
		r.Gap = r.removedGap
	}
	return err
}

// addVisible adds c to the page, unless it has changed only hidden cells.
func (r *reader) addVisible(c undolog.Change) {
	before, old := r.describe(c.Before, c.LargeBefore, c.AtMs)
	after, updated := r.describe(c.After, c.LargeAfter, c.AtMs)
	unchanged := !before.Version.IsZero() && before.Version == after.Version && before.Expires.Equal(after.Expires)
	if unchanged || old == nil && updated == nil {
		return
	}
	name, marked := c.Author.SplitClient()
	change := client.PastChange{Key: c.Key, Time: time.UnixMilli(c.AtMs), Old: old, New: updated, Client: name, Origin: r.nodeOf(c.Author, c.Writer)}
	change.RestoresKeyspace = marked && r.restoresKeyspace(c.Author, func(atMs int64) bool { return c.AtMs < atMs })
	change.Late = c.Late
	change.RemovesKeyspace = r.undoable != nil && r.log == r.removed && c.Removal
	written := after.Version != before.Version && (old == nil || !after.Modified.Before(before.Modified))
	if c.Author.Node == "" && after.Origin != "" && written {
		change.Origin = after.Origin
	}
	r.addChange(change)
}

// describe returns the value of a key that has the given cells, or nil if it has none. If large is
// true, they are only a sample.
func (r *reader) describe(cells []*crdt.Cell, large bool, atMs int64) (client.Entry, *client.PastValue) {
	if slices.ContainsFunc(cells, undolog.Erased) {
		return client.Entry{}, &client.PastValue{Value: []byte(erasedText)}
	}
	e, changes, err := r.source.Resolve(cells, atMs)
	switch {
	case err != nil:
		return client.Entry{}, &client.PastValue{Value: []byte("(" + err.Error() + ")")}
	case large:
		v := &client.PastValue{Value: fmt.Appendf(nil, "(more than %d parts)", undolog.MaxCells)}
		if e != nil {
			v.Type = e.Type
		}
		return client.Entry{}, v
	case e == nil:
		return client.Entry{}, nil
	}
	v := &client.PastValue{Type: e.Type, Value: e.Value, Expires: e.Expires, Ephemeral: e.Ephemeral}
	if e.Type != client.TypeRegister {
		v.Value = []byte(display.Contents(changes))
	}
	return *e, v
}
