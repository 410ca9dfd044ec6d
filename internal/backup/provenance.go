package backup

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/base/author"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/provenance"
)

// A tappedKeyspace passes the provenance in the events of client.Contents to a Writer.
type tappedKeyspace struct {
	client.Keyspace
	to *Writer
}

func (k tappedKeyspace) Watch(ctx context.Context, prefix string, o *client.WatchOptions) (client.Watch, error) {
	w, err := k.Keyspace.Watch(ctx, prefix, o)
	if err != nil {
		return nil, err
	}
	return tappedWatch{w, k.to}, nil
}

type tappedWatch struct {
	client.Watch
	to *Writer
}

func (w tappedWatch) Next(ctx context.Context) (client.Event, error) {
	ev, err := w.Watch.Next(ctx)
	if err == nil {
		w.to.addProvenance(string(ev.Cursor))
	}
	return ev, err
}

// provenance yields the parts of the keyspace's provenance. The iteration ends after the first error.
func (p *Part) provenance() iter.Seq2[provenance.Records, error] {
	return func(yield func(provenance.Records, error) bool) {
		for f, kind := newFrameReader(p.r, p.changes.offset, p.changes.seq), uint64(0); kind != frameEnd; {
			var part provenance.Records
			var err error
			if kind, _, err = f.read(); err == nil {
				part, err = provenance.Decode(f.provenance)
			}
			if !yield(part, err) || err != nil {
				return
			}
		}
	}
}

// prepareToSupersede returns the summary of the saved provenance if the keyspace needs it, and otherwise nil.
// It must precede the creation of the keyspace.
func (k *keyspaceRestore) prepareToSupersede(ctx context.Context, c *bulk.Conn) *provenance.Summary {
	renamed := k.opts.As != "" && k.opts.As != k.opts.Keyspaces[0] // the same dots name other writes there
	if renamed || k.opts.DryRun || len(k.part.lastProvenance) == 0 {
		return nil
	}
	last, err := provenance.Decode(k.part.lastProvenance)
	needed := false
	if err == nil && last.Summary != nil {
		needed, err = k.ask(ctx, c, provenance.Prepare, last.Summary)
	}
	// A keyspace that has keys is normally the original, so a node of version 0.5 or a missing permission is not worth a warning.
	cannotAsk := errors.Is(err, client.ErrBadRequest) || errors.Is(err, client.ErrDenied)
	if err != nil && (k.report.State != StateOccupied || !cannotAsk) {
		k.warnOfOldNodes(c, err.Error())
	}
	if err != nil || !needed {
		return nil
	}
	return last.Summary
}

// ask executes a step that takes the outline of s.
func (k *keyspaceRestore) ask(ctx context.Context, c *bulk.Conn, step string, s *provenance.Summary) (bool, error) {
	outline := provenance.Records{Summary: s.Outline()}
	return reply.Document[bool](k.supersedeCall(ctx, c, step, outline.Append(nil)))
}

// supersede gives the keyspace the saved provenance, whose summary is s. The keyspace must have all saved keys.
func (k *keyspaceRestore) supersede(ctx context.Context, c *bulk.Conn, s *provenance.Summary) error {
	if len(s.Seen) == 0 && s.Horizon == 0 { // the saved keyspace was never written
		return nil
	}
	needed, err := k.ask(ctx, c, provenance.Prepare, s)
	joined := false
	if err == nil && !needed { // another restore has recorded the provenance, or an old node has joined
		joined, err = k.ask(ctx, c, provenance.Joined, s)
	}
	switch {
	case err != nil:
		return fmt.Errorf("check for writes from before the restore: %w", err)
	case joined: // a key that the restore has found equal may now have only the old node's cell
		c.Notef("warning: %s: a node with data from before the restore has joined meanwhile, and may have brought back deleted keys or old values, or doubled counters and log entries; "+
			"to return to the backup and discard all newer writes, restore it again with %s and %s", k.report.Name, k.opts.Names.WinsBackup, k.opts.Names.Exact)
		return nil
	case !needed:
		return nil
	}
	for page, err := range provenance.Pages(s, k.part.provenance()) {
		if err == nil {
			_, err = k.supersedeCall(ctx, c, provenance.Apply, page)
		}
		if err != nil {
			return fmt.Errorf("record which writes the restored keys replace: %w", err)
		}
	}
	return nil
}

func (k *keyspaceRestore) supersedeCall(ctx context.Context, c *bulk.Conn, step string, records []byte) (client.Reply, error) {
	return c.Call(ctx, &client.Call{Op: client.OpSupersede, Keyspace: k.report.Name, Key: step, Value: records, Author: author.Restore})
}

func (k *keyspaceRestore) warnOfOldNodes(c *bulk.Conn, cause string) {
	c.Notef("warning: %s: a node with data from before the restore could bring back deleted keys, and double counters (%s); "+
		"empty the data directory of such a node before it joins", k.report.Name, display.Printable(cause))
}
