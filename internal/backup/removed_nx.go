package backup

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/original"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// addNXKeys restores the keys of original.NXKeys, or lists those that are missing.
func (r *removedRestore) addNXKeys(ctx context.Context, report *KeyspaceReport) error {
	saved, err := r.openNXKeys(ctx)
	if err != nil && r.opts.NXKeys {
		return err
	} else if err != nil {
		r.conn.Notef("%s: %s", r.name(), display.Printable(err.Error()))
		return nil
	}
	defer saved.Close()
	part := saved.parts[0]
	if part.Count.Keys == 0 {
		return nil
	}
	t, err := r.conn.Open(ctx, r.name())
	if err != nil {
		return err
	}
	have, want := t.Contents(ctx), bulk.GroupByKey(part.Changes())
	if r.opts.NXKeys {
		m := bulk.Merger{Target: t, OnlyMissing: r.opts.Wins != WinsBackup, DryRun: r.opts.DryRun}
		err := m.Run(ctx, have, want, part.Count.Keys)
		report.addCounts(&m)
		report.Keys += part.Count.Keys
		report.Equal += m.Equal
		report.Kept += m.Left
		report.Expired += m.Expired
		return err
	}
	skips, missing := t.SkipList(r.opts.DryRun), 0
	err = bulk.Compare(have, want, func(have, want bulk.KeyState, _ time.Time) error {
		if have.Key == "" && len(want.Changes) > 0 {
			skips.Add(want.Key, undo.MissingNX)
			missing++
		}
		return nil
	})
	skips.Close()
	if missing > 0 && !r.opts.DryRun {
		r.conn.Notef("%s: to restore the skipped keys too, run %s", r.name(), r.command(" --nx-keys --wins missing"))
	}
	return err
}

// openNXKeys fetches the file original.NXKeys from a replica that was as current as that of the copy.
func (r *removedRestore) openNXKeys(ctx context.Context) (saved *Restore, err error) {
	defer r.conn.ShowProgress("")
	err = errors.New("the copy is restored without any keys that SET NX wrote with a TTL, because no node that answers has kept them; version 0.5 does not")
	for _, f := range r.kept.Files {
		if f.Name == original.NXKeys && !f.Saving && f.Writes >= r.writes {
			if saved, err = OpenRestore(r.input(ctx, f), r.opts.RestoreOptions); err == nil {
				break
			}
		}
	}
	return saved, err
}
