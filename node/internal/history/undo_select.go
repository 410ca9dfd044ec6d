package history

import (
	"context"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/undolog"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/revert"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// pin limits the first page's request to the changes that exist now. A rollback of an eventual
// keyspace also reverts the later ones.
func (u *undoer) pin(ctx context.Context) (err error) {
	q := u.request
	if q.Pinned {
		return nil
	}
	if q.Pinned = true; q.UntilMs == 0 && q.UntilAgoMs != 0 {
		q.UntilMs = u.Now.UnixMilli() - q.UntilAgoMs
	}
	if q.UntilMs != 0 && q.UntilMs < u.sinceMs {
		return fmt.Errorf("%w: the end of the period, %s, is before its start, %s", client.ErrBadRequest, display.Timestamp(time.UnixMilli(q.UntilMs)), display.Timestamp(u.At))
	}
	switch {
	case u.space != nil:
		q.MaxRevision = uint64(u.source.(strongSource).view.Status().Revision)
		q.Fences, err = u.fences(ctx)
	case !q.Rollback && (q.UntilMs == 0 || q.UntilMs > u.Now.UnixMilli()):
		q.UntilMs = u.Now.UnixMilli()
	case !q.Rollback && u.call.Past.Node == "": // the times that "meshkv history" prints name a node, and are those of arrivals
		q.ArrivedMs = u.Now.UnixMilli()
	}
	return err
}

// choose says whether the request selects s.
func (u *undoer) choose(s *undolog.Step) revert.Choice {
	switch {
	case s.Unrecorded && u.request.Rollback && u.query.Predecessor != nil: // the state before the removal is known anyway
		return revert.Selected
	case !u.cancelsOut(s):
		return u.match(s)
	case u.request.Rollback: // it also lists the keys that the restore has omitted
		return revert.Selected
	}
	return revert.Neutral
}

// keeps implements undolog.Timeline.Keeps.
func (u *undoer) keeps(s *undolog.Step) bool { return u.choose(s) != revert.Selected }

// match is like choose, but takes s for an ordinary write.
func (u *undoer) match(s *undolog.Step) revert.Choice {
	q, action := u.request, undo.Put
	if len(s.Added) == 0 {
		action = undo.Delete
	}
	name, _ := s.Author.SplitClient()
	node, authored := u.nodeOf(s.Author, s.Writer), s.Author.Node != ""
	switch {
	case q.Only != "" && q.Only != action:
		return revert.Unselected
	case s.Unrecorded:
		return revert.Unknown
	case q.UntilMs != 0 && s.AtMs > q.UntilMs && !u.isOverdue(s), q.MaxRevision != 0 && s.Revision > q.MaxRevision:
		return revert.Unselected
	case q.Node != "" && node != "" && q.Node != node, q.Client != "" && authored && q.Client != name:
		return revert.Unselected
	case q.Node != "" && node == "", q.Client != "" && !authored, u.mayRestore(s):
		return revert.Unknown
	case !q.Late && u.isOverdue(s):
		return revert.Overdue
	case !q.Late && !q.Rollback && s.MadeBefore(u.sinceMs):
		return revert.Late
	case u.consul.spares(s):
		return revert.Unselected
	}
	return revert.Selected
}

// isOverdue reports whether s may have been made within the period, but has arrived after it.
func (u *undoer) isOverdue(s *undolog.Step) bool {
	q := u.request
	return s.AtMs > q.UntilMs && s.AtMs <= q.ArrivedMs && s.MadeBefore(q.UntilMs+1) && (s.Undated() || !s.MadeBefore(u.sinceMs))
}

// cancelsOut reports whether the undo reaches back beyond a removal, and s is that removal or a write of the restore.
func (u *undoer) cancelsOut(s *undolog.Step) bool {
	if u.query.Predecessor == nil || s.InPredecessor() {
		return s.InPredecessor() && s.IsRemoval()
	}
	_, marked := s.Author.SplitClient()
	return marked && s.MadeMs() <= u.restoredMs
}

// mayRestore reports whether s may be part of the restore of a removed keyspace.
func (u *undoer) mayRestore(s *undolog.Step) bool {
	if u.query.Predecessor != nil { // reverting such a write returns to the value before the removal
		return false
	}
	madeBefore := func(atMs int64) bool { return s.AtMs < atMs || s.MadeBefore(atMs) }
	unmarked := u.spansRemoval && (u.restoredMs == 0 || madeBefore(u.restoredMs+restoreSlackMs))
	return len(s.Removed) == 0 && (unmarked || u.restoresKeyspace(s.Author, madeBefore))
}
