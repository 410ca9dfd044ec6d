package history

import (
	"cmp"
	"context"
	"fmt"
	"sort"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/node/strong"
)

// maxClockLead is how far the timestamps of a strong keyspace may be ahead of this node's clock.
// They never go backward, so after a write with a fast clock they say nothing about time.
const maxClockLead = 5 * time.Second

// ReadStrong reads the past of a strong keyspace from the revisions of its local Raft replica.
// node is the name of this node.
func ReadStrong(ctx context.Context, space *strong.Space, c *client.Call, node string) (client.Past, error) {
	p, err := newPage(c, node, time.Now())
	if err == nil {
		err = p.checkPast()
	}
	if err != nil {
		return client.Past{}, err
	}
	view, err := space.Snapshot(ctx)
	if err != nil {
		return client.Past{}, err
	}
	r := strongReader{p, view}
	revision, gap := r.revisionAt()
	switch {
	case c.Op == client.OpChangesSince:
		if p.Gap = gap; revision <= 1 && view.Status().Compacted <= 1 { // the history is as old as the keyspace
			p.Gap, p.From = "", time.Time{}
		}
		r.changes(c.Key, revision)
	case gap != "":
		err = errNoHistory(c.Keyspace, gap)
	case c.Op == client.OpGetAt:
		var e client.Entry
		e, err = space.Get(ctx, c.Key, &client.GetOptions{Revision: uint64(revision)})
		p.Entry = &e
	default:
		err = r.contents(c.Key, machine.Revision(cmp.Or(p.start.Revision, uint64(revision))))
	}
	return p.Past, err
}

type strongReader struct {
	*page
	view *machine.View
}

// changesOf returns the changes of the first revision from rev on, which must not be compacted.
func (r strongReader) changesOf(rev machine.Revision) []*machine.Change {
	changes, _ := r.view.Events(rev, 1)
	return changes
}

func timeOf(c *machine.Change) time.Time { return time.UnixMilli(c.Modified.WallMs()) }

// revisionAt returns the last revision that was not written after r.At. If that revision is not
// known, it returns the one before the history, and an explanation.
func (r strongReader) revisionAt() (rev machine.Revision, gap string) {
	st := r.view.Status()
	oldest := r.changesOf(st.Compacted)
	if len(oldest) == 0 {
		return st.Revision, "the keyspace has not changed since it was created, restored or recovered"
	}
	first := oldest[0].Revision
	n := sort.Search(int(st.Revision-first)+1, func(i int) bool {
		changes := r.changesOf(first + machine.Revision(i))
		return len(changes) == 0 || timeOf(changes[0]).After(r.At)
	})
	if newest := r.changesOf(st.Revision); len(newest) > 0 && timeOf(newest[0]).Sub(r.Now) > maxClockLead {
		if next := r.changesOf(first + machine.Revision(n)); len(next) > 0 && timeOf(next[0]).After(r.Now) {
			gap = fmt.Sprintf("a node with a wrong clock has dated the changes from revision %d on in the future, so their times are unknown", next[0].Revision)
		}
	}
	if n == 0 && gap == "" {
		r.From = timeOf(oldest[0])
		gap = "the history starts at " + display.Timestamp(r.From)
	}
	return first + machine.Revision(n) - 1, gap
}

func (r strongReader) contents(prefix string, rev machine.Revision) error {
	span := machine.Prefix(prefix)
	span.Key = r.start.Key
	result, err := r.view.Range(&machine.Get{Span: span, Revision: rev, Limit: pageCells + 1})
	if err != nil {
		return fmt.Errorf("%w: revision %d is no longer available: %v", client.ErrCompacted, rev, err)
	}
	for i, e := range result.Entries {
		if next := (cursor{Revision: uint64(rev), Key: e.Key}); i == pageCells {
			r.continueAt(next)
			break
		} else if r.full(next) {
			break
		}
		v := strongValue(e)
		r.addContent(client.Change{Verb: client.VerbPut, Key: e.Key, Value: v.Value, Expires: v.Expires, Ephemeral: v.Ephemeral, N: int64(e.Flags), Bound: int64(e.LockIndex)})
	}
	return nil
}

// changes lists the changes after the revision since.
func (r strongReader) changes(prefix string, since machine.Revision) {
	newest, skip := r.view.Status().Revision, 0
	if r.start.Node != "" {
		newest, skip = min(newest, machine.Revision(r.start.Revision)), r.start.Skip
	}
	for rev := newest; rev > since; rev, skip = rev-1, 0 {
		for i, c := range r.changesOf(rev) {
			if i < skip || !strings.HasPrefix(c.Key(), prefix) {
				continue
			}
			if r.full(cursor{Revision: uint64(rev), Skip: i}) {
				return
			}
			r.addChange(client.PastChange{Key: c.Key(), Time: timeOf(c), Old: strongValue(c.Prev), New: strongValue(c.Next)})
		}
	}
}

func strongValue(e *machine.Entry) *client.PastValue {
	if e == nil {
		return nil
	}
	v := &client.PastValue{Value: e.Value, Ephemeral: e.Lease != 0}
	if e.Expires != 0 {
		v.Expires = time.UnixMilli(e.Expires)
	}
	return v
}
