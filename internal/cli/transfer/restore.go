package transfer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
)

// Values of RestoreOptions.Wins, which decides what happens if a keyspace already has
// keys.
const (
	WinsBackup  = "backup"
	WinsPresent = "present"
	WinsMissing = "missing"
)

// RestoreOptions configure [Client.Restore].
type RestoreOptions struct {
	// Keyspaces selects the keyspaces to restore. If it is empty, all keyspaces are
	// restored, along with client permissions and node revocations.
	Keyspaces []string
	// As restores the single keyspace in Keyspaces under this name.
	As string
	// Wins selects what to do with a keyspace that already has keys, and is required if
	// there is such a keyspace. WinsBackup overwrites the keys that are in the backup,
	// WinsMissing only adds keys that do not exist, and WinsPresent skips the keyspace.
	Wins string
	// Exact, with WinsBackup, also deletes keys that are not in the backup.
	Exact bool
	// DryRun only reports what would change.
	DryRun bool
	// Floor makes revisions, fencing tokens and lease IDs of strong keyspaces continue
	// above this number. Default: the server's time in microseconds.
	Floor uint64
	// NoEpoch skips the step that raises the revision and fencing token counters of strong
	// keyspaces above those of the backed-up cluster ("starting a new epoch"). Without
	// that step, a new cluster reuses old revisions and fencing tokens.
	NoEpoch bool
	// NoSecurity skips revocations and permissions.
	NoSecurity bool
}

func (o *RestoreOptions) validate() error {
	switch {
	case !slices.Contains([]string{"", WinsBackup, WinsPresent, WinsMissing}, o.Wins):
		return usererr.Usagef("--wins %q: use backup, missing or present", display.Printable(o.Wins))
	case o.Exact && o.Wins != WinsBackup:
		return usererr.Usagef("--exact deletes keys that are not in the backup, and requires --wins backup")
	case o.NoEpoch && o.Floor > 0:
		return usererr.Usagef("--floor and --no-epoch are mutually exclusive")
	case o.As != "" && len(o.Keyspaces) != 1:
		return usererr.Usagef("--as renames one keyspace; select it with --keyspaces")
	case o.As != "" && client.CheckKeyspaceName(o.As) != nil:
		return usererr.Usagef("--as: %v", client.CheckKeyspaceName(o.As))
	}
	return checkKeyspaces(o.Keyspaces)
}

// Restore writes a backup into a new or an existing cluster. It verifies the whole file
// and checks all keyspaces before it changes anything.
func (t *Client) Restore(ctx context.Context, in Input, o RestoreOptions) (*Report, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	r := &Report{File: in.Path, DryRun: o.DryRun}
	if err := t.restore(ctx, in, &o, r); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	return r, nil
}

// openBackup reads and verifies a whole backup. The caller must close the returned
// os.File.
func openBackup(in Input) (*backup.File, *os.File, error) {
	f, err := in.open()
	if err != nil {
		return nil, nil, err
	}
	name := in.name()
	b, err := backup.Read(f)
	if err == nil {
		return b, f, nil
	}
	f.Close()
	var corrupt *backup.CorruptionError
	switch {
	case errors.As(err, &corrupt):
		err = fmt.Errorf("%s is corrupt, and nothing was changed: %s", name, display.Printable(corrupt.Error()))
	case errors.Is(err, backup.ErrFormat):
		err = fmt.Errorf("%s: %w; use 'meshkv import' for exports and files from other tools", name, err)
	default:
		err = fmt.Errorf("%s: %w", name, err)
	}
	return nil, nil, err
}

// A restoreItem is a keyspace to restore, along with its state in the cluster.
type restoreItem struct {
	part  *backup.Part
	state string // StateNew, StateEmpty or StateOccupied
	saved time.Time
	// epochErr is the reason why the keyspace's revision counter cannot be raised (see
	// target.startEpoch): a server is too old, or the caller lacks permission.
	epochErr error
}

// startsEpoch reports whether the restore raises the keyspace's counters, so that
// revisions and fencing tokens from before the backup are never issued again. See
// target.startEpoch.
func (k restoreItem) startsEpoch(o *RestoreOptions) bool {
	return k.part.Keyspace.Mode == modeStrong && !o.NoEpoch && (k.state != StateOccupied || o.Wins != WinsPresent)
}

// States of a keyspace before it is restored, as reported in KeyspaceReport.State.
const (
	StateNew      = "new"
	StateEmpty    = "empty"
	StateOccupied = "present"
)

func (t *Client) restore(ctx context.Context, in Input, o *RestoreOptions, r *Report) error {
	b, f, err := openBackup(in)
	if err != nil {
		return err
	}
	defer f.Close()
	parts, err := selectParts(b, o, r)
	if err != nil {
		return err
	}
	all := make([]restoreItem, len(parts))
	var occupied []string
	for i, p := range parts { // check all keyspaces before changing any
		name := p.Keyspace.Name
		err := t.withTarget(ctx, name, func(ctx context.Context, c *target) (err error) {
			all[i] = restoreItem{part: p, saved: b.Head.At}
			if all[i].state, err = c.stateFor(ctx, &p.Keyspace); err == nil && all[i].startsEpoch(o) {
				if _, err = c.startEpoch(ctx, all[i], o, true); o.Floor == 0 && (isTooOld(err) || errors.Is(err, client.ErrDenied)) {
					all[i].epochErr, err = err, nil
				}
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", name, err)
		}
		if all[i].state == StateOccupied {
			occupied = append(occupied, name)
		}
	}
	if len(occupied) > 0 && o.Wins == "" {
		return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("there are already keys in %s, and nothing was changed; choose --wins backup, missing or present",
			strings.Join(occupied, ", "))}
	}
	// Two steps require admin permission: raising the revision counters (a new epoch), and
	// restoring permissions and revocations. In a new cluster both steps are essential, so
	// the restore fails without that permission. A cluster that already has data normally
	// has its own counters and permissions, so the restore only warns and skips the steps.
	hasData := len(occupied) > 0
	for _, k := range all {
		if k.epochErr != nil && !isTooOld(k.epochErr) && (!hasData || k.state == StateNew) {
			return fmt.Errorf("keyspace %s: %w (--no-epoch skips this step, but revisions and fencing tokens may then repeat)", k.part.Keyspace.Name, k.epochErr)
		}
	}
	if len(o.Keyspaces) == 0 && !o.NoSecurity { // restore permissions and revocations before the keys, so that a revoked node never receives the data
		r.Security, err = t.restoreSecurity(ctx, b, o.DryRun)
		if hasData && (isTooOld(err) || errors.Is(err, client.ErrDenied)) {
			fmt.Fprintf(t.messages(), "warning: revocations and permissions are not restored: %s\n", display.Printable(err.Error()))
		} else if err != nil {
			return fmt.Errorf("cannot restore client permissions and other security records: %w (--no-security restores only the keyspaces)", err)
		}
	}
	for _, k := range all {
		o := *o
		if k.epochErr != nil {
			o.NoEpoch = true
			fmt.Fprintf(t.messages(), "warning: %s is restored without a new epoch, so in a new cluster its revisions and fencing tokens will repeat: %s\n",
				k.part.Keyspace.Name, display.Printable(k.epochErr.Error()))
		}
		err := t.withTarget(ctx, k.part.Keyspace.Name, func(ctx context.Context, c *target) error { return t.restoreKeyspace(ctx, c, k, &o, r) })
		if err != nil {
			return fmt.Errorf("keyspace %s: %w", k.part.Keyspace.Name, err)
		}
	}
	return nil
}

// selectParts returns the keyspaces to restore, and adds those that cannot be restored to the report.
func selectParts(b *backup.File, o *RestoreOptions, r *Report) (parts []*backup.Part, err error) {
	for _, m := range b.Missing {
		if slices.Contains(o.Keyspaces, m.Name) {
			return nil, fmt.Errorf("%w: keyspace %s could not be saved when the backup was taken: %q", client.ErrNotFound, m.Name, m.Reason)
		}
		if len(o.Keyspaces) == 0 {
			r.Missing = append(r.Missing, backup.Missing{Name: m.Name, Reason: "not in the backup: " + m.Reason})
		}
	}
	for _, name := range o.Keyspaces {
		if !slices.ContainsFunc(b.Parts, func(p *backup.Part) bool { return p.Keyspace.Name == name }) {
			return nil, fmt.Errorf("%w: the backup has no keyspace %s", client.ErrNotFound, name)
		}
	}
	for _, p := range b.Parts {
		name := p.Keyspace.Name
		switch {
		case len(o.Keyspaces) > 0 && !slices.Contains(o.Keyspaces, name):
			continue
		case o.As != "":
			p.Keyspace.Name = o.As
		case strings.HasSuffix(name, client.EventualSuffix):
			reason := fmt.Sprintf("this name is read-only; restore it with --keyspaces '%s' --as NAME", name)
			if len(o.Keyspaces) > 0 {
				return nil, usererr.Usagef("%s", reason)
			}
			r.Missing = append(r.Missing, backup.Missing{Name: name, Reason: reason})
			continue
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// stateFor returns the state of the target keyspace before k is restored into it:
// StateNew, StateEmpty or StateOccupied. It fails if the target has a different mode
// than k.
func (c *target) stateFor(ctx context.Context, k *backup.Keyspace) (string, error) {
	if c.absent {
		return StateNew, nil
	}
	if mode := c.mode(); mode != k.Mode {
		return "", fmt.Errorf("%w: the keyspace is %s here, but %s in the backup; remove the existing keyspace, or exclude it with --keyspaces", client.ErrConflict, mode, k.Mode)
	}
	for _, err := range c.ks.List(ctx, "", &client.ListOptions{Limit: 1, KeysOnly: true}) {
		if err != nil {
			return "", err
		}
		return StateOccupied, nil
	}
	return StateEmpty, nil
}

func (t *Client) restoreKeyspace(ctx context.Context, c *target, k restoreItem, o *RestoreOptions, r *Report) (err error) {
	done := KeyspaceReport{Name: k.part.Keyspace.Name, Mode: k.part.Keyspace.Mode, Keys: k.part.Count.Keys, State: k.state, Stale: k.part.Keyspace.Stale}
	occupied := k.state == StateOccupied
	switch {
	case o.DryRun:
	case k.startsEpoch(o):
		done.Floor, err = c.startEpoch(ctx, k, o, false)
	case c.absent:
		err = c.create(ctx, &k.part.Keyspace)
	}
	// Restore the allocation pools before the keys. Until the pools are back, a client
	// could be given a block of integers that was already allocated in the backup.
	if err == nil && (!occupied || o.Wins != WinsPresent) {
		err = c.restorePools(ctx, k.part, o, &done)
	}
	if err != nil {
		return err
	}
	switch {
	case occupied && o.Wins == WinsPresent:
		done.Kept = done.Keys
	case occupied:
		m := merger{target: c, backup: k.part, exact: o.Exact, onlyMissing: o.Wins == WinsMissing, override: c.strong == nil && c.hasSettings, dryRun: o.DryRun}
		if err := m.run(ctx, t); err != nil {
			return err
		}
		done.Put, done.Deleted, done.Equal, done.Kept = m.Put, m.Deleted, m.Equal, m.Left
	case o.DryRun:
		done.Put = done.Keys
	default:
		l := loader{target: c, part: k.part, retryTimeout: t.Dialer.Timeout}
		if err := l.run(ctx, t); err != nil {
			return err
		}
		done.Put, done.Expired = done.Keys, l.expired
	}
	r.add(done)
	if s := k.part.Keyspace.Settings; o.DryRun || c.strong != nil || occupied && o.Wins != WinsBackup || s == nil && !c.hasSettings {
		return nil
	} else if _, err := c.node.ChangeSettings(ctx, done.Name, allSettings(s)); err != nil { // apply the settings last, because a freeze or a limit might reject the restored keys
		return fmt.Errorf("the keys were restored, but not the keyspace's settings: %w", err)
	}
	return nil
}

// allSettings returns a change that assigns every setting, so that settings absent from
// the backup are cleared.
func allSettings(s *client.KeyspaceSettings) client.SettingsChange {
	if s == nil {
		s = &client.KeyspaceSettings{}
	}
	return client.SettingsChange{
		Frozen: &s.Frozen, MaxValue: &s.MaxValue, MaxKeys: &s.MaxKeys, MaxBytes: &s.MaxBytes, Rate: &s.Rate,
		SettleAfterMs: &s.SettleAfterMs, Schema: &s.Schema, Order: &s.Order,
	}
}

// specFor returns the specification for recreating the saved keyspace k. A strong
// keyspace gets the number of Raft voters that it had, if the cluster has enough
// servers.
func (c *target) specFor(ctx context.Context, k *backup.Keyspace) (client.KeyspaceSpec, error) {
	spec := client.KeyspaceSpec{Name: k.Name, Mode: k.Mode, Quota: k.Quota, OwnLog: k.OwnLog}
	if k.Mode != modeStrong {
		return spec, nil
	}
	members, err := c.node.Members(ctx)
	servers := slices.DeleteFunc(members, func(m client.Member) bool {
		return m.Status != client.MemberAlive || !slices.Contains(m.Roles, "server")
	})
	if k.Voters <= len(servers) && k.Voters%2 == 1 { // a format 1 backup taken during a membership change may have an even count
		spec.Voters = k.Voters
	}
	return spec, err
}

// create creates the saved keyspace k. Unlike startEpoch, it does not raise the
// keyspace's revision and token counters.
func (c *target) create(ctx context.Context, k *backup.Keyspace) error {
	spec, err := c.specFor(ctx, k)
	if err != nil {
		return err
	}
	if err := c.node.CreateKeyspace(ctx, spec); err != nil || k.Mode != modeStrong {
		return err
	}
	return c.openStrong(ctx, k.Name)
}
