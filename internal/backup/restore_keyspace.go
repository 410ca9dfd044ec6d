package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/consulroute"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/model/provenance"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// A keyspaceRestore restores one keyspace: check examines it, and run writes it.
type keyspaceRestore struct {
	opts  RestoreOptions
	part  *Part
	saved time.Time // when the backup was taken

	file   consulroute.File
	source *consulroute.Saved // part, as an element of file

	target *bulk.Target
	rank   int // see consulroute.Rank
	report KeyspaceReport
	// epochErr is the reason why the keyspace's revision counter cannot be raised (see
	// startEpoch): a server is too old, or the caller lacks permission.
	epochErr error
}

// check finds the state of the keyspace in the cluster, and returns an error if the
// keyspace cannot be restored. It changes nothing in the cluster.
func (k *keyspaceRestore) check(ctx context.Context, c *bulk.Conn) (err error) {
	saved := &k.part.Keyspace
	k.report = KeyspaceReport{Name: saved.Name, Mode: saved.Mode, Keys: k.part.Count.Keys, Stale: saved.Stale}
	if k.target, err = c.Open(ctx, saved.Name); err != nil {
		return err
	}
	if k.report.State, err = k.state(ctx); err != nil {
		return err
	}
	if !k.skipped() {
		k.rank = consulroute.Rank(ctx, k.target, k.source.Description)
	} else if k.target.Strong == nil {
		k.source.Selected = false // it adopts no Consul keys, so the strong keyspace must report them
	}
	if !k.startsEpoch() {
		return nil
	}
	if _, err = k.startEpoch(ctx, true); k.opts.Floor == 0 && (isTooOld(err) || errors.Is(err, client.ErrDenied)) {
		k.epochErr, err = err, nil
	}
	return err
}

// state returns StateNew, StateEmpty or StateOccupied. It fails if the keyspace has a
// different mode than in the backup.
func (k *keyspaceRestore) state(ctx context.Context) (string, error) {
	if k.target.Absent {
		return StateNew, nil
	}
	if mode := string(k.target.Mode()); mode != k.part.Keyspace.Mode {
		return "", fmt.Errorf("%w: the keyspace is %s here, but %s in the backup; restore it under an unused name, remove the existing keyspace, or exclude it with %s",
			client.ErrConflict, mode, k.part.Keyspace.Mode, k.opts.Names.Keyspaces)
	}
	if k.opts.countsAsEmpty {
		return StateEmpty, nil
	}
	fences, err := k.target.Fences(ctx, 0)
	if err != nil {
		return "", err
	}
	inherited := slices.DeleteFunc(fences, func(f bulk.Fence) bool { return !f.Inherited }) // even a new keyspace has these
	for e, err := range k.target.Keyspace.List(ctx, "", &client.ListOptions{Limit: len(inherited) + 1, KeysOnly: true}) {
		if err != nil {
			return "", err
		}
		if !inherited.IsFence(e.Key) {
			return StateOccupied, nil
		}
	}
	return StateEmpty, nil
}

// skipped reports whether the restore leaves the keyspace as it is.
func (k *keyspaceRestore) skipped() bool {
	return k.report.State == StateOccupied && k.opts.Wins == WinsPresent
}

// startsEpoch reports whether the restore raises the keyspace's counters, so that
// revisions and fencing tokens from before the backup are never issued again.
func (k *keyspaceRestore) startsEpoch() bool {
	return k.part.Keyspace.Mode == client.StrongMode && !k.opts.NoEpoch && !k.skipped()
}

func (k *keyspaceRestore) run(ctx context.Context, c *bulk.Conn) (err error) {
	if k.skipped() {
		k.report.Kept = k.report.Keys
		return nil
	}
	// Open the keyspace again. A client may have created it or changed its settings while
	// the earlier keyspaces were being restored.
	if k.target, err = c.Open(ctx, k.report.Name); err != nil {
		return err
	}
	if !k.opts.DryRun {
		k.target.AwaitFences(ctx)
	}
	if k.startsEpoch() && !k.opts.DryRun {
		if k.report.Floor, err = k.startEpoch(ctx, false); err != nil {
			return err
		}
	}
	needed := k.prepareToSupersede(ctx, c)
	pools, err := k.part.Keyspace.Apply(ctx, k.target, describe.ApplyOptions{
		Settings: k.settingsPolicy(),
		// After an interruption, the keyspace has keys, and WinsMissing would keep its lack of settings.
		SettingsFirst: k.report.State != StateOccupied && k.opts.settings == nil,
		KeepBounds:    k.opts.Wins == WinsMissing || k.opts.Wins == WinsPresent,
		Join:          true,
		Pools:         k.part.Pools(),
		KeepTokens:    !k.opts.NoEpoch,
		WriteKeys:     func() error { return k.restoreKeys(ctx, needed) },
		DryRun:        k.opts.DryRun,
	})
	k.report.Pools, k.report.Blocks, k.report.BlocksInUse = pools.Pools, pools.Blocks, pools.InUse
	if err == nil && !k.opts.DryRun && k.target.Strong == nil {
		k.warnIfFull(ctx)
	}
	return err
}

// warnIfFull warns if an eventual keyspace exceeds its size limit, which a restore overrides.
func (k *keyspaceRestore) warnIfFull(ctx context.Context) {
	t := k.target
	info, err := t.Keyspace.Info(ctx)
	if limit := info.Settings.MaxBytes; err == nil && limit > 0 && info.Bytes > limit {
		t.Conn.Notef("warning: %s now has %d bytes, and rejects writes that add data while it exceeds its limit of %d; raise the limit with 'meshkv keyspace set %[1]s --max-bytes SIZE'",
			t.Name(), info.Bytes, limit)
	}
}

// settingsPolicy applies RestoreOptions.Wins to the settings.
func (k *keyspaceRestore) settingsPolicy() describe.Policy {
	switch {
	case k.opts.settings != nil:
		return *k.opts.settings
	case k.opts.Wins == "", k.opts.Wins == WinsBackup:
		return describe.Replace
	case k.report.State == StateOccupied:
		return describe.Keep
	}
	return describe.IfUnset
}

// combine returns bulk.Merger.Combine. summary is as for restoreKeys.
func (k *keyspaceRestore) combine(summary *provenance.Summary) *undo.Combine {
	if k.opts.allowsKeys() || k.target.Strong != nil {
		return nil
	}
	c := &undo.Combine{SavedMs: cmp.Or(k.opts.removedAt, k.saved).UnixMilli()}
	// If the node has asked for the provenance, all of the backup's writers are older than its cluster.
	if summary != nil && len(summary.Seen) > 0 {
		c.LastWriter = uint64(summary.Seen[len(summary.Seen)-1].Inc)
	}
	return c
}

// restoreKeys writes the keys, and then their provenance, unless its summary is nil.
func (k *keyspaceRestore) restoreKeys(ctx context.Context, summary *provenance.Summary) (err error) {
	t, r := k.target, &k.report
	route, err := k.file.Open(ctx, t, k.source, k.opts.DryRun)
	if err != nil {
		return err
	}
	m := bulk.Merger{
		Target: t, Exact: k.opts.Exact, Override: t.HasSettings(), DryRun: k.opts.DryRun,
		// Even a keyspace that was empty may have been written since.
		OnlyMissing: k.opts.Wins != WinsBackup, Combine: k.combine(summary),
		AwaitReplicas: r.State != StateOccupied, CompareKept: summary != nil,
	}
	if err = route.Run(ctx, &m, t.Contents(ctx)); err == nil {
		// The eventual keyspace may have keys, even if t is new.
		err = route.Follow(ctx, &m, consulroute.FollowOptions{Override: true, SkipOccupied: !k.opts.allowsKeys(), Overwrite: k.opts.Names.WinsBackup})
	}
	switch {
	case err != nil || summary == nil:
	case m.Left > m.KeptEqual+m.KeptNewer || route.Partial(): // an old node may have the only copy of those keys
		k.warnOfOldNodes(t.Conn, "some keys were not restored")
	default:
		err = k.supersede(ctx, t.Conn, summary)
	}
	r.Put, r.Deleted, r.Equal, r.Kept, r.Expired = m.Put, m.Deleted, m.Equal, m.Left, m.Expired
	switch {
	case err == nil || r.State == StateOccupied || k.opts.Wins == WinsMissing:
	case errors.Is(err, context.Canceled): // the caller may not show such an error
		t.Conn.Notef("%s: the restore is incomplete; resume it with %s", r.Name, k.opts.Names.Resume)
	default:
		err = fmt.Errorf("%w: the restore is incomplete; resume it with %s", err, k.opts.Names.Resume)
	}
	return err
}
