package bulk

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/backup/repair"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/fingerprint"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// counters is the repair.Store for the counters of a file. A node that has missed the deletion of a
// counter brings its whole running total back, so adding the saved value would count it twice. Only
// the history has the deleted totals, so a node that keeps it plans and writes the counters. It writes
// checkpoints, which also keep concurrent restores from adding up.
type counters struct {
	merger *Merger
	plain  repair.Store // takes the counters if no history is available
	batch  repair.Batch

	opened, warned bool
	incomplete     bool                // the history may lack a delete
	next           *client.PastOptions // for the next batch; nil if no history is available
}

func (s *counters) takes(w *repair.Write) bool {
	return w.Want.Kind == crdt.KindCounter && (!s.opened || s.next != nil)
}

// Apply implements repair.Store.
func (s *counters) Apply(ctx context.Context, batch []*repair.Write) (applied []bool, err error) {
	if !s.opened {
		if err := s.open(ctx); err != nil {
			return nil, err
		}
	}
	if s.next == nil {
		return s.plain.Apply(ctx, batch)
	}
	request := s.next.Undo
	request.Counters = &undo.Counters{OnlyMissing: s.merger.OnlyMissing, Combine: s.merger.Combine}
	for _, w := range batch {
		counter := undo.Counter{Key: []byte(w.Key), N: w.Want.Number, Deadline: w.Want.Deadline}
		if w.IfChanged != "" {
			counter.IfFingerprint = fingerprint.OfKey(w.Listed)
		}
		request.Counters.Values = append(request.Counters.Values, counter)
	}
	var page client.Past
	err = retryOverloaded(ctx, s.merger.Conn.RetryTimeout, func() (err error) {
		page, err = s.call(ctx, client.OpUndo, s.next)
		return err
	})
	if errors.Is(err, client.ErrDenied) { // the call needs permission for the whole prefix
		s.next = nil
		s.warn(ctx)
		return s.plain.Apply(ctx, batch)
	} else if err != nil {
		return nil, err
	}
	s.merger.WarnOfPlainCounters(page.Undo)
	s.incomplete = s.incomplete || page.Gap != ""
	if s.incomplete && slices.ContainsFunc(batch, func(w *repair.Write) bool { return !w.Exists }) {
		s.warn(ctx)
	}
	s.next.Cursor, request.Write.NoWait = page.Next, request.Write.NoWait || page.Undo.Unconfirmed
	listed := make(map[string]undo.Key, len(batch))
	for _, k := range page.Undo.Keys {
		listed[k.Key] = k
	}
	for _, w := range batch {
		done, combines := []bool{true}, s.merger.Combine != nil
		switch k := listed[w.Key]; {
		case k.Action == undo.Put, combines && k.Reason == "": // without a reason, the counter already has the sum
		case combines && k.Reason == undo.Changed: // clients add faster than the node can plan, but a plain add needs no plan
			if done, err = s.plain.Apply(ctx, []*repair.Write{w}); err != nil {
				return applied, err
			}
		case k.Reason == undo.Changed && w.IfChanged != "":
			w.Skip(w.IfChanged)
		default: // the node has already planned it again
			w.Skip(k.Reason)
		}
		applied = append(applied, done...)
	}
	return applied, nil
}

// open selects the node whose history is read.
func (s *counters) open(ctx context.Context) error {
	s.opened = true
	all := client.Moment{At: time.UnixMilli(1)}
	page, err := s.call(ctx, client.OpPlanUndo, &client.PastOptions{Moment: all, Undo: &undo.Request{Counters: new(undo.Counters)}})
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil: // no keeper answers, or it runs version 0.5 or earlier
		s.warn(ctx)
		return nil
	}
	all.Node = page.Node
	s.next = &client.PastOptions{Moment: all, Undo: &page.Undo.Request}
	s.next.Undo.Write = undo.Write{ID: "counters", Override: s.merger.Override}
	return nil
}

func (s *counters) call(ctx context.Context, op client.Operation, o *client.PastOptions) (client.Past, error) {
	m := s.merger
	return reply.Document[client.Past](m.Conn.Call(ctx, &client.Call{Op: op, Keyspace: m.Name(), Key: m.Prefix, Past: o, Author: author.Restore}))
}

// warn names the members that may count twice, because the history may not have their deleted totals.
func (s *counters) warn(ctx context.Context) {
	if s.warned || s.merger.Absent { // a new keyspace has no deleted counters
		return
	}
	s.warned = true
	members, err := s.merger.Conn.Members(ctx)
	if err != nil {
		return // the write that follows reports the cause
	}
	var away []string
	for _, m := range members {
		if m.Status != client.MemberAlive && m.Status != client.MemberLeft {
			away = append(away, display.Printable(m.Name))
		}
	}
	if len(away) > 0 {
		s.merger.Conn.Notef("warning: %s: the history is unavailable or incomplete, so a deleted counter may end up too high if %s has added to it while unreachable; "+
			"check the counters once all nodes are back, and correct a wrong one with 'meshkv counter add'", s.merger.Name(), strings.Join(away, " or "))
	}
}

// WarnOfPlainCounters warns once if r repairs a counter in a way that a repair by an unreachable node would add to.
func (t *Target) WarnOfPlainCounters(r *undo.Result) {
	if r.PlainCounters && len(r.Unreachable) > 0 && !t.warnedOfCounters {
		t.warnedOfCounters = true
		t.Conn.Notef("warning: %s: a member runs a version before 0.6, so repairs of a counter on both sides of a partition add up; "+
			"do not repair these counters at %s too", t.Name(), display.Printable(strings.Join(r.Unreachable, " or ")))
	}
}
