package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/model/reservation"
	"github.com/meshkv/meshkv/internal/model/undo"
)

// This file deals with the keyspace that has taken the name since the removal. One that a running
// application has created by its first write is a *stub*.

// stubSettleTime is how long the last writes to a stub may take to reach the node that reads them.
const stubSettleTime = 500 * time.Millisecond

// restoreCopy writes the copy into whichever keyspace has the name now.
func (r *removedRestore) restoreCopy(ctx context.Context) error {
	t, err := r.conn.Open(ctx, r.name())
	if err != nil {
		return err
	}
	if !t.Absent && t.Mode() != r.removed.Mode {
		if err := r.takeName(ctx, t); err != nil || r.opts.DryRun {
			return err
		}
		if t, err = r.conn.Open(ctx, r.name()); err != nil {
			return err
		}
	}
	if err := r.absorbStub(ctx, t); err != nil {
		return err
	}
	if err := r.chooseSettings(ctx, t); err != nil {
		return err
	}
	if err := r.listConflicts(ctx, t); err != nil {
		return err
	}
	created, err := r.createByUse(ctx, t)
	if err != nil {
		return err
	}
	if err := r.copy.run(ctx, r.conn); err != nil {
		return err
	}
	if k := &r.copy.report.Keyspaces[0]; created && k.State == StateEmpty {
		k.State = StateNew
	}
	return nil
}

// isDeliberate reports whether the target's current keyspace of a mode was created on purpose.
func (r *removedRestore) isDeliberate(mode client.Mode) bool {
	return r.opts.As == "" && slices.Contains(r.kept.Deliberate, mode)
}

// createByUse creates an absent eventual keyspace as a first write would. If the restore is interrupted,
// the keyspace then counts as a stub, and the next attempt restores its settings.
func (r *removedRestore) createByUse(ctx context.Context, t *bulk.Target) (created bool, err error) {
	if !t.Absent || r.removed.Mode != client.ModeEventual || r.opts.DryRun {
		return false, nil
	}
	err = t.ChangeSettings(ctx, &client.SettingsChange{Frozen: new(false)})
	if errors.Is(err, client.ErrNotFound) { // the node has to join the keyspace
		return false, nil
	}
	return err == nil, err
}

// takeName creates the strong keyspace in front of the stub t, which stays readable. Removing the stub
// first would not work, because its writers recreate it. Their writes wait until the next epoch starts.
func (r *removedRestore) takeName(ctx context.Context, t *bulk.Target) error {
	deliberate := r.isDeliberate(client.ModeEventual) || t.HasSettings()
	if t.Strong != nil || deliberate || r.opts.As != "" || r.opts.NoEpoch {
		return r.errOtherMode(t)
	}
	if err := r.checkWins(ctx, t); err != nil {
		return err
	}
	r.moveStart = time.Now()
	r.copy.opts.countsAsEmpty = !r.opts.allowsKeys() // or else checkWins would have failed
	err := r.createStrong(ctx, t)
	switch {
	case errors.Is(err, client.ErrBadRequest): // a node of version 0.5 rejects the option
		return r.errOtherMode(t)
	case err != nil || !r.opts.DryRun:
		r.kept.Stubs = append(r.kept.Stubs, client.ModeEventual) // it may be newer than the inventory
		return err
	}
	r.conn.Notef("%s: a write has recreated this name as an eventual keyspace; the restore would move its keys into the strong one", r.name())
	keys := r.part.Count.Keys
	r.copy.report.add(KeyspaceReport{Name: r.name(), Mode: client.StrongMode, Keys: keys, Put: keys, State: StateNew})
	return nil
}

// createStrong creates the strong keyspace with its quota and voters, even if t is an eventual one.
func (r *removedRestore) createStrong(ctx context.Context, t *bulk.Target) error {
	k := keyspaceRestore{opts: r.opts.RestoreOptions, part: r.part, saved: r.copy.file.Head.At, target: t, report: KeyspaceReport{Name: r.name()}}
	k.opts.shadow = t.Strong == nil
	_, err := k.startEpoch(ctx, r.opts.DryRun)
	return err
}

func (r *removedRestore) errOtherMode(t *bulk.Target) error {
	return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("the removed keyspace was %s, but %s is %s now, and nothing was changed; restore it under another name with %s, "+
		"or stop the writers of %[2]s, run 'meshkv keyspace rm %[2]s', and then %[5]s", r.removed.Mode, t.Name(), t.Mode(), r.opts.Names.As, r.command(""))}
}

// checkWins fails if the stub has keys, and the options do not say what to do with those.
func (r *removedRestore) checkWins(ctx context.Context, stub *bulk.Target) error {
	if r.opts.allowsKeys() || r.copy.opts.countsAsEmpty {
		return nil
	}
	for _, err := range stub.Keyspace.List(ctx, "", &client.ListOptions{Limit: 1, KeysOnly: true}) {
		if err != nil {
			return err
		}
		return errOccupied(r.name(), &r.opts.Names)
	}
	return nil
}

// absorbStub moves the keys of a stub into the strong keyspace t that has taken its name, unless clients
// have written them there since. It then removes the stub, unless that has keys which cannot move.
func (r *removedRestore) absorbStub(ctx context.Context, t *bulk.Target) error {
	if t.Strong == nil || r.opts.As != "" || r.opts.DryRun || !slices.Contains(r.kept.Stubs, client.ModeEventual) {
		return nil
	}
	stubName := r.name() + client.EventualSuffix
	stub, err := r.conn.Open(ctx, stubName)
	if errors.Is(err, client.ErrNoKeyspace) {
		r.conn.Notef("warning: the writes since the removal are in %s, which this node does not replicate; repeat the restore at a node that does", stubName)
		return nil
	} else if err != nil {
		return err
	}
	if err := r.checkWins(ctx, stub); err != nil {
		return err
	}
	if err := wait.Sleep(ctx, stubSettleTime); err != nil {
		return err
	}
	outdated, err := r.outdatedKeys(ctx, t, stub)
	if err != nil {
		return err
	}
	skips, left := t.SkipList(true), 0 // a dry run would list none
	defer skips.Close()
	read := make(map[uint64]bool) // by fingerprint
	movable := func(yield func(bulk.KeyState, error) bool) {
		for k, err := range stub.Keys(ctx, 0) {
			read[fingerprint(k)] = true
			switch {
			case err == nil && k.Unexportable == bulk.BoundToNode && len(k.Changes) == 0:
				skips.Add(k.Key, "written since the removal, but ephemeral")
			case err == nil && k.Kind != client.TypeRegister:
				skips.Add(k.Key, undo.Reason("written since the removal with a type that a strong keyspace lacks; it stays in "+stubName))
				left++
			case err == nil && outdated[k.Key]:
				skips.Add(k.Key, undo.Reason("written since the removal, but the strong keyspace has the removed value; the other value stays in "+stubName))
				left++
			case !yield(k, err):
				return
			}
		}
	}
	m := bulk.Merger{Target: t, OnlyMissing: true}
	if err := m.Run(ctx, t.Keys(ctx, 0), movable, 0); err != nil {
		return fmt.Errorf("move the keys of %s: %w; repeat the command", stubName, err)
	}
	r.conn.Notef("%s: a write had recreated this name as an eventual keyspace; moved %s from there into the strong one", r.name(), display.Keys(m.Put))
	if err := r.finishMove(ctx, t); err != nil || left > 0 {
		return err
	}
	if _, err := r.conn.Call(ctx, &client.Call{Op: client.OpRemoveKeyspace, Keyspace: stubName}); err != nil {
		r.conn.Notef("warning: cannot remove %s, which is no longer needed: %s", stubName, display.Printable(err.Error()))
	} else if err := r.listStragglers(ctx, read, skips); err != nil {
		r.conn.Notef("warning: cannot check whether a write has reached %s while its keys were moved: %s", stubName, display.Printable(err.Error()))
	}
	return nil
}

// outdatedKeys returns the keys that have another value in the stub, while t has that of the copy. An earlier
// restore may have put it there without knowing of the stub. A client may also have, so neither value may be lost.
func (r *removedRestore) outdatedKeys(ctx context.Context, t, stub *bulk.Target) (map[string]bool, error) {
	differing := make(map[uint64]bool) // by the fingerprint in t
	if r.moveStart.IsZero() && r.opts.Wins == WinsMissing {
		err := bulk.Compare(t.Keys(ctx, 0), stub.Keys(ctx, 0), func(have, want bulk.KeyState, _ time.Time) error {
			if len(have.Changes) > 0 && len(want.Changes) > 0 && fingerprint(have) != fingerprint(want) {
				differing[fingerprint(have)] = true
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	if len(differing) == 0 {
		return nil, nil
	}
	keys := make(map[string]bool)
	for k, err := range bulk.GroupByKey(r.part.Changes()) {
		if err != nil {
			return nil, err
		}
		if differing[fingerprint(k)] {
			keys[k.Key] = true
		}
	}
	return keys, nil
}

// finishMove lets the writes to t continue, which have waited since takeName.
func (r *removedRestore) finishMove(ctx context.Context, t *bulk.Target) error {
	if r.moveStart.IsZero() {
		return nil
	}
	if time.Since(r.moveStart) > reservation.MaxMoveTime {
		r.conn.Notef("warning: writes to %s wait for at most %v, and the move took longer; a key that a client has deleted since then may have returned", t.Name(), reservation.MaxMoveTime)
	}
	return r.createStrong(ctx, t) // a new epoch ends the wait
}

// listStragglers lists the values that the removed stub had in the end, but not when absorbStub read it. It
// does not move them, because clients may have overwritten or deleted them in the strong keyspace.
func (r *removedRestore) listStragglers(ctx context.Context, read map[uint64]bool, skips *bulk.SkipList) error {
	stub := &removedRestore{conn: r.conn, opts: RemovedOptions{Mode: client.ModeEventual}}
	if err := stub.find(ctx, r.name()); err != nil {
		return err
	}
	files := stub.cellFiles()
	if len(files) == 0 || !files[0].Name.Whole() {
		return errors.New("no node has kept its last state")
	}
	replicas, absent, closeFiles := stub.openReplicas(ctx, files[0])
	defer closeFiles()
	reason := undo.Reason("written while the keys were moved; to read that write, run " + restoreCommand(stub.removed, " --as NAME"))
	for k, err := range mergedKeys(slices.Collect(maps.Values(replicas))) {
		if err != nil {
			return err
		}
		if len(k.Changes) > 0 && !read[fingerprint(k)] {
			skips.Add(k.Key, reason)
		}
	}
	if absent = slices.Concat(absent, stub.kept.Unreached, stub.kept.Pending); len(absent) > 0 {
		return fmt.Errorf("%s may have one; once they are reachable, %s has it", nodeList(absent), restoreCommand(stub.removed, " --as NAME"))
	}
	return nil
}

// fingerprint returns a hash of a register's key and value.
func fingerprint(k bulk.KeyState) uint64 {
	h := xxhash.New()
	fmt.Fprintf(h, "%q", k.Key)
	for _, c := range k.Changes {
		h.Write(c.Value)
	}
	return h.Sum64()
}

// chooseSettings decides whose settings t has afterwards, and says so if they are its own.
func (r *removedRestore) chooseSettings(ctx context.Context, t *bulk.Target) error {
	policy := describe.IfUnset
	switch {
	case r.opts.Wins == WinsBackup:
		policy = describe.Replace
	case r.opts.As != "" && !t.Absent:
		return nil // as for a backup
	case r.isDeliberate(t.Mode()) && r.opts.Wins != "": // an empty keyspace without settings has nothing to keep
		policy = describe.Keep
	}
	r.copy.opts.settings = &policy
	if t.Absent {
		return nil
	}
	own, saved := t.Settings, &r.part.Keyspace
	if t.Strong != nil {
		now, err := describe.Read(ctx, r.conn, &client.KeyspaceInfo{Name: t.Name(), Mode: client.StrongMode})
		switch implicit := errors.Is(err, client.ErrNotFound); { // the node would create it at its first use
		case implicit && r.opts.NoEpoch:
			return nil
		case implicit:
			return r.createStrong(ctx, t)
		case err != nil:
			return err
		}
		own.History = now.History
		if now.Quota != saved.Quota || now.Voters != saved.Voters && saved.Voters != 0 {
			r.conn.Notef("%s: the keyspace exists, so it keeps its own quota and number of voters; the removed one had %s and %d",
				t.Name(), display.Size(int64(saved.Quota)), saved.Voters)
		}
	}
	keepsOwn := policy == describe.Keep || policy == describe.IfUnset && own != client.KeyspaceSettings{}
	isLate := r.kept.LateSettings != nil && own == *r.kept.LateSettings
	if keepsOwn && own != r.removed.Settings && !isLate {
		r.conn.Notef("%s: the keyspace was recreated on purpose, so it keeps its own settings; 'meshkv keyspace ls --removed -o json' shows those of the removed one", t.Name())
	}
	return nil
}

// maxListedConflicts is how many keys listConflicts names, except in a dry run.
const maxListedConflicts = 10

// listConflicts names the keys that have another value now than at the removal, because one of the two loses.
func (r *removedRestore) listConflicts(ctx context.Context, t *bulk.Target) error {
	outcome := "keeps the value that was written since the removal"
	switch {
	case t.Absent, r.opts.Wins == "", r.opts.Wins == WinsPresent:
		return nil
	case r.opts.Wins == WinsBackup:
		outcome = "loses the value that was written since the removal"
	}
	conflicts := 0
	err := bulk.Compare(t.Contents(ctx), bulk.GroupByKey(r.part.Changes()), func(have, want bulk.KeyState, now time.Time) error {
		if len(have.Changes) == 0 || len(want.Changes) == 0 || !have.Differs(&want, now) || r.opts.Wins == WinsMissing && have.IsPartOf(&want) {
			return nil
		}
		conflicts++
		if conflicts <= maxListedConflicts || r.opts.DryRun {
			r.conn.Notef("%s: %q %s", t.Name(), have.Key, outcome)
		}
		return nil
	})
	if conflicts > maxListedConflicts && !r.opts.DryRun {
		r.conn.Notef("%s: and so do %s more", t.Name(), display.Thousands(conflicts-maxListedConflicts))
	}
	if conflicts > 0 && r.opts.Wins == WinsMissing {
		r.conn.Notef("%s: to read the removed values, run %s", t.Name(), restoreCommand(r.removed, " --as NAME"))
	}
	return err
}
