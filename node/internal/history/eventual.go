package history

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/knowledge"
	"github.com/meshkv/meshkv/keyspace"
)

// pageCells is about how many live cells a page of keys covers.
const pageCells = 10_000

// A reader fills one page from this node's history of an eventual keyspace.
type reader struct {
	*page
	undo  keyspace.Undo
	log   *undolog.Log
	query undolog.Query
}

// read fills p. The error matches client.ErrNotFound if this node does not keep the history.
func (k *Keeper) read(ctx context.Context, c *client.Call, p *page) error {
	r := reader{page: p}
	replica := k.cfg.Replicas.Get(c.Keyspace)
	if replica != nil {
		r.undo = replica.Keyspace.Undo()
		r.log = r.undo.Log()
	}
	if r.log == nil {
		return fmt.Errorf("%w: node %s does not keep the history of keyspace %s", client.ErrNotFound, k.cfg.Name, c.Keyspace)
	}
	if err := p.checkPast(); err != nil {
		return err
	}
	r.query = undolog.Query{
		AtMs:       p.start.AtMs,
		Match:      func(key string) bool { return strings.HasPrefix(key, c.Key) },
		CatchingUp: replica.State() == knowledge.NotSynced || !replica.Serves(),
	}
	read := r.changes
	switch c.Op {
	case client.OpGetAt:
		read = r.entry
	case client.OpListAt:
		read = r.contents
	}
	coverage, err := read(ctx, c.Key)
	p.Late = coverage.Late
	switch gap := "at node " + k.cfg.Name + ", " + coverage.Gap; {
	case err != nil || coverage.Gap == "":
	case c.Op != client.OpChangesSince:
		return errNoHistory(c.Keyspace, gap)
	case !coverage.Whole:
		if p.Gap = gap; coverage.FromMs > p.start.AtMs {
			p.From = time.UnixMilli(coverage.FromMs)
		}
	}
	return err
}

func (r *reader) entry(ctx context.Context, key string) (undolog.Coverage, error) {
	r.query.Match = func(other string) bool { return other == key }
	cells, coverage, err := r.log.CellsAt(ctx, r.query, r.undo.Cells(key))
	if len(cells) > 0 {
		r.Entry, _, err = r.undo.Resolve(cells, r.query.AtMs)
	}
	return coverage, err
}

func (r *reader) contents(ctx context.Context, prefix string) (undolog.Coverage, error) {
	from := r.start.Key
	live, end := r.undo.AppendCells(nil, prefix, from)
	for end != "" && len(live) < pageCells {
		live, end = r.undo.AppendCells(live, prefix, end)
	}
	r.query.Match = func(key string) bool {
		return strings.HasPrefix(key, prefix) && key >= from && (end == "" || key < end)
	}
	cells, coverage, err := r.log.CellsAt(ctx, r.query, live)
	for len(cells) > 0 {
		key, n := cells[0].Key, 1
		for n < len(cells) && cells[n].Key == key {
			n++
		}
		_, changes, err := r.undo.Resolve(cells[:n], r.query.AtMs)
		if err != nil {
			return coverage, fmt.Errorf("read key %q: %w", key, err)
		}
		for i, change := range changes {
			if key == from && i < r.start.Skip {
				continue
			}
			if r.full(cursor{Key: key, Skip: i}) {
				return coverage, nil
			}
			r.addContent(change)
		}
		cells = cells[n:]
	}
	if end != "" {
		r.continueAt(cursor{Key: end})
	}
	return coverage, err
}

func (r *reader) changes(ctx context.Context, _ string) (undolog.Coverage, error) {
	var from *undolog.Cursor
	if r.start.Node != "" {
		from = &undolog.Cursor{Position: r.start.Position, Key: r.start.Key}
	}
	changes, coverage, err := r.log.Changes(ctx, r.query, from, r.limit+1, r.undo.Cells)
	for i, c := range changes {
		if next := (cursor{Position: c.Position, Key: c.Key}); i == r.limit {
			r.continueAt(next)
			break
		} else if r.full(next) {
			break
		}
		before, old := r.describe(c.Before, c.AtMs)
		after, updated := r.describe(c.After, c.AtMs)
		change := client.PastChange{Key: c.Key, Time: time.UnixMilli(c.AtMs), Old: old, New: updated}
		switch {
		case old == nil && updated == nil, !before.Version.IsZero() && before.Version == after.Version && before.Expires.Equal(after.Expires):
			continue // only hidden cells have changed
		case after.Origin != "" && after.Version != before.Version && (old == nil || !after.Modified.Before(before.Modified)):
			change.Origin = after.Origin
		case c.Writer != 0:
			change.Origin = r.undo.Writer(c.Writer)
		}
		r.addChange(change)
	}
	return coverage, err
}

// describe returns the value of a key that has the given cells, or nil if it has none.
func (r *reader) describe(cells []*crdt.Cell, atMs int64) (client.Entry, *client.PastValue) {
	large := len(cells) > undolog.MaxCells
	e, changes, err := r.undo.Resolve(cells, atMs)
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
