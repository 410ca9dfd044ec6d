package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/consulroute"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/oldmessage"
	"github.com/meshkv/meshkv/internal/base/textfile"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/trust"
)

// Values of RestoreOptions.Wins, which decides what happens if a keyspace already has
// keys.
const (
	WinsBackup  = "backup"
	WinsPresent = "present"
	WinsMissing = "missing"
)

// RestoreOptions configure [OpenRestore].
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
	// Names are the names of the options in messages.
	Names OptionNames

	// RestoreRemoved sets these fields.
	settings  *describe.Policy // overrides what Wins implies
	shadow    bool             // see client.EpochOptions.Shadow
	removedAt time.Time        // takes the place of the backup's time in undo.Combine
	// countsAsEmpty means that the restore has found the stub empty. The keys that appear later need no Wins.
	countsAsEmpty bool
}

// allowsKeys reports whether the restore may write to a keyspace that has keys.
func (o *RestoreOptions) allowsKeys() bool { return o.Wins == WinsBackup || o.Wins == WinsMissing }

func (o *RestoreOptions) validate() error {
	n := &o.Names
	switch {
	case !slices.Contains([]string{"", WinsBackup, WinsPresent, WinsMissing}, o.Wins):
		return usererr.Usagef("%s %q: use backup, missing or present", n.Wins, display.Printable(o.Wins))
	case o.Exact && o.Wins != WinsBackup:
		return usererr.Usagef("%s deletes keys that are not in the backup, and requires %s", n.Exact, n.WinsBackup)
	case o.NoEpoch && o.Floor > 0:
		return usererr.Usagef("%s and %s are mutually exclusive", n.Floor, n.NoEpoch)
	case o.As != "" && len(o.Keyspaces) != 1:
		return usererr.Usagef("%s renames one keyspace; select it with %s", n.As, n.Keyspaces)
	case o.As != "" && client.CheckKeyspaceName(o.As) != nil:
		return usererr.Usagef("%s: %v", n.As, client.CheckKeyspaceName(o.As))
	}
	return checkKeyspaces(o.Keyspaces)
}

// A Restore is a verified backup that is ready to be written into a cluster.
type Restore struct {
	opts   RestoreOptions
	input  *os.File
	file   *File
	parts  []*Part // the keyspaces to restore
	report *Report
}

// OpenRestore checks the options and verifies the whole backup, without contacting a node.
// The caller must Close the result.
func OpenRestore(in bulk.Input, o RestoreOptions) (_ *Restore, err error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	r := &Restore{opts: o, report: &Report{File: in.Path, DryRun: o.DryRun}}
	if r.input, err = in.Open(); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if r.file, err = verify(r.input, in.Name()); err == nil {
		r.parts, err = selectParts(r.file, &o, r.report)
	}
	if err != nil {
		r.Close()
		return nil, fmt.Errorf("restore: %w", err)
	}
	return r, nil
}

// Close closes the backup file.
func (r *Restore) Close() { r.input.Close() }

func isCompressed(input io.ReaderAt) bool {
	start := make([]byte, 8)
	n, _ := input.ReadAt(start, 0) // the file may be shorter
	return textfile.IsCompressed(start[:n])
}

func isTar(input io.ReaderAt) bool {
	const magic, offset = "ustar", 257
	found := make([]byte, len(magic))
	n, _ := input.ReadAt(found, offset) // the file may be shorter
	return string(found[:n]) == magic
}

// verify is like [Read], but its errors name the input and tell the user what to do.
func verify(input io.ReaderAt, name string) (*File, error) {
	f, err := Read(input)
	var corrupt *CorruptionError
	switch {
	case errors.As(err, &corrupt) && corrupt.At == 0:
		return nil, fmt.Errorf("%s is empty, and nothing was changed; pass a file that 'meshkv backup' has written (kubectl exec and docker exec forward stdin only with -i)", name)
	case errors.As(err, &corrupt):
		return nil, fmt.Errorf("%s is corrupt, and nothing was changed: %s; use another copy, or an earlier backup", name, display.Printable(corrupt.Error()))
	case errors.Is(err, ErrFormat) && isCompressed(input):
		return nil, fmt.Errorf("%s: %w, but a compressed file; if it holds a backup, decompress it first, or pipe it in, as in: zcat FILE | meshkv restore -", name, err)
	case errors.Is(err, ErrFormat) && isTar(input):
		return nil, fmt.Errorf("%s: %w, but a tar archive; if it holds a backup, extract it first with: tar xf FILE", name, err)
	case errors.Is(err, ErrFormat):
		return nil, fmt.Errorf("%s: %w; use 'meshkv import' for exports and files from other tools", name, err)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return f, nil
}

// selectParts returns the keyspaces to restore, and adds those that cannot be restored to the report.
func selectParts(b *File, o *RestoreOptions, r *Report) (parts []*Part, err error) {
	for _, m := range b.Missing {
		if slices.Contains(o.Keyspaces, m.Name) {
			return nil, fmt.Errorf("%w: keyspace %s could not be saved when the backup was taken: %q", client.ErrNotFound, m.Name, m.Reason)
		}
		if len(o.Keyspaces) == 0 {
			r.Missing = append(r.Missing, Missing{Name: m.Name, Reason: "not in the backup: " + m.Reason})
		}
	}
	for _, name := range o.Keyspaces {
		if !slices.ContainsFunc(b.Parts, func(p *Part) bool { return p.Keyspace.Name == name }) {
			return nil, fmt.Errorf("%w: the backup has no keyspace %s; a dry run without a selection lists its keyspaces", client.ErrNotFound, name)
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
			reason := fmt.Sprintf("this name is read-only; restore it with %s '%s' %s NAME", o.Names.Keyspaces, name, o.Names.As)
			if len(o.Keyspaces) > 0 {
				return nil, usererr.Usagef("%s", reason)
			}
			r.Missing = append(r.Missing, Missing{Name: name, Reason: reason})
			continue
		}
		parts = append(parts, p)
	}
	return parts, nil
}

// Empty reports whether there is nothing to write into the cluster.
func (r *Restore) Empty() bool { return len(r.parts) == 0 && !r.restoresSecurity() }

// restoresSecurity reports whether the backup has security records that the options select.
func (r *Restore) restoresSecurity() bool {
	return len(r.file.Security) > 0 && len(r.opts.Keyspaces) == 0 && !r.opts.NoSecurity
}

// Run writes the backup into a new or an existing cluster. It checks all keyspaces before
// it changes anything. Call it only once. If the restore is [Restore.Empty], c may be nil.
func (r *Restore) Run(ctx context.Context, c *bulk.Conn) (*Report, error) {
	if err := r.run(ctx, c); err != nil {
		return nil, fmt.Errorf("restore: %w", err)
	}
	if !r.Empty() {
		r.report.SkippedKeys = c.TakeSkips()
	}
	return r.report, nil
}

// checkReady warns if the node may not have caught up with the cluster. It fails if WinsMissing would
// take the keys of an eventual keyspace for missing, because they have never arrived.
func checkReady(ctx context.Context, c *bulk.Conn, all []*keyspaceRestore) error {
	if len(all) == 0 {
		return nil
	}
	st, err := c.Status(ctx)
	if err != nil || st.Ready {
		return err
	}
	reasons := display.Printable(problem.WhyNotReady(st.NotReady))
	for _, k := range all {
		unheardOf := k.report.State == StateNew && len(st.Seeds) > 0 && len(st.Links) == 0
		joining := slices.ContainsFunc(st.Keyspaces, func(ks client.KeyspaceStatus) bool { return ks.Name == k.report.Name && ks.Joining })
		if k.opts.Wins == WinsMissing && k.report.Mode != client.StrongMode && (unheardOf || joining) {
			return fmt.Errorf("%w: the node cannot tell which keys of %s are missing: %s; wait until it is ready, or use another node", client.ErrJoining, k.report.Name, reasons)
		}
	}
	c.Notef("warning: the node is not ready, so the restore may hide newer values that only other nodes have: %s", reasons)
	return nil
}

func (r *Restore) run(ctx context.Context, c *bulk.Conn) (err error) {
	o := &r.opts
	all := make([]*keyspaceRestore, len(r.parts))
	var occupied []string
	file, sources := r.sources()
	for i, p := range r.parts {
		all[i] = &keyspaceRestore{opts: *o, part: p, saved: r.file.Head.At, file: file, source: sources[p]}
		if err := all[i].check(ctx, c); err != nil {
			return fmt.Errorf("keyspace %s: %w", p.Keyspace.Name, err)
		}
		if all[i].report.State == StateOccupied {
			occupied = append(occupied, p.Keyspace.Name)
		}
	}
	if len(occupied) > 0 && o.Wins == "" {
		return errOccupied(strings.Join(occupied, ", "), &o.Names)
	}
	if err := checkReady(ctx, c, all); err != nil {
		return err
	}
	// Two steps require admin permission: raising the revision counters (a new epoch), and
	// restoring permissions and revocations. In a new cluster both steps are essential, so
	// the restore fails without that permission. A cluster that already has data normally
	// has its own counters and permissions, so the restore only warns and skips the steps.
	// It also only warns if just client records would be missing, since that grants no access.
	hasData := len(occupied) > 0
	for _, k := range all {
		if k.epochErr != nil && !isTooOld(k.epochErr) && (!hasData || k.report.State == StateNew) {
			return fmt.Errorf("keyspace %s: %w (%s skips this step, but revisions and fencing tokens may then repeat)", k.report.Name, k.epochErr, o.Names.NoEpoch)
		}
	}
	if r.restoresSecurity() { // restore permissions and revocations before the keys, so that a revoked node never receives the data
		r.report.Security, err = restoreSecurity(ctx, c, r.file.Security, o.DryRun)
		if (isTooOld(err) || errors.Is(err, client.ErrDenied)) && (hasData || hasRevocations(ctx, c, r.file.Security)) {
			c.Notef("warning: revocations and permissions are not restored: %s", display.Printable(err.Error()))
		} else if err != nil {
			return fmt.Errorf("cannot restore client permissions and other security records: %w (%s restores only the keyspaces)", err, o.Names.NoSecurity)
		}
	}
	if o.As != "" && !o.DryRun {
		finish := recordCopy(ctx, c, o.Keyspaces[0], o.As)
		defer finish()
	}
	ordered := slices.Clone(all)
	slices.SortStableFunc(ordered, func(a, b *keyspaceRestore) int { return a.rank - b.rank })
	for _, k := range ordered {
		if k.epochErr != nil {
			k.opts.NoEpoch = true
			c.Notef("warning: %s is restored without a new epoch, so in a new cluster its revisions and fencing tokens will repeat: %s",
				k.report.Name, display.Printable(k.epochErr.Error()))
		}
		if err := k.run(ctx, c); err != nil {
			return fmt.Errorf("keyspace %s: %w", k.report.Name, err)
		}
	}
	for _, k := range all {
		r.report.add(k.report)
	}
	return nil
}

// sources returns the keyspaces from which the restore may take keys. A keyspace that is restored
// under another name takes none from the others.
func (r *Restore) sources() (file consulroute.File, byPart map[*Part]*consulroute.Saved) {
	byPart = make(map[*Part]*consulroute.Saved)
	for _, p := range r.file.Parts {
		selected := slices.Contains(r.parts, p)
		if selected || r.opts.As == "" {
			byPart[p] = &consulroute.Saved{
				Name: p.Keyspace.Name, Description: &p.Keyspace.Description, Keys: bulk.GroupByKey(p.Changes()), Count: p.Count.Keys, Selected: selected,
			}
			file = append(file, byPart[p])
		}
	}
	return file, byPart
}

func errOccupied(keyspaces string, names *OptionNames) error {
	return &usererr.Error{Cause: client.ErrConflict, Text: fmt.Sprintf("there are already keys in %s, and nothing was changed; choose %s", keyspaces, names.WinsChoices)}
}

// restoreSecurity restores the pages of a backup's revocations and clients.
func restoreSecurity(ctx context.Context, c client.Caller, pages [][]byte, dryRun bool) (*client.RestoredSecurity, error) {
	var all client.RestoredSecurity
	for _, records := range pages {
		call := &client.Call{Op: client.OpRestoreSecurity, Security: &client.SecurityRestore{Records: records, DryRun: dryRun}}
		page, err := reply.Document[client.RestoredSecurity](c.Call(ctx, call))
		if reply.IsUnknownOperation(err) {
			return nil, errOldServer
		} else if err != nil {
			return nil, err
		}
		all.Secured, all.OtherCA, all.JoinTokensVoided = page.Secured, all.OtherCA || page.OtherCA, all.JoinTokensVoided || page.JoinTokensVoided
		all.Clients, all.RevokedNodes = all.Clients+page.Clients, all.RevokedNodes+page.RevokedNodes
		all.SkippedMembers = slices.Concat(all.SkippedMembers, page.SkippedMembers)
	}
	return &all, nil
}

// hasRevocations reports whether the cluster is known to have every revocation of a node or of
// join tokens that the pages of a backup contain.
func hasRevocations(ctx context.Context, c client.Caller, pages [][]byte) bool {
	type subject struct {
		about trust.Subject
		name  string
	}
	missing := make(map[subject]uint64)
	for _, page := range pages {
		records, err := trust.ParseRecords(page)
		if err != nil {
			return false
		}
		for _, r := range records {
			if r.About != trust.AboutClient && r.Revocations > 0 {
				missing[subject{r.About, r.Name}] = r.Revocations
			}
		}
	}
	for cursor := ""; len(missing) > 0; {
		page, err := reply.Document[client.SecurityPage](c.Call(ctx, &client.Call{Op: client.OpBackupSecurity, Key: cursor}))
		if err != nil {
			return false
		}
		records, err := trust.ParseRecords(page.Records)
		if err != nil {
			return false
		}
		for _, r := range records {
			if s := (subject{r.About, r.Name}); r.Revocations >= missing[s] {
				delete(missing, s)
			}
		}
		if cursor = page.Next; cursor == "" {
			break
		}
	}
	return len(missing) == 0
}

var errOldServer = fmt.Errorf("%w: the server is older than version 0.3; upgrade it", client.ErrConflict)

// isTooOld reports whether a step of a restore failed because a server is of version 0.2 or earlier.
func isTooOld(err error) bool {
	return errors.Is(err, errOldServer) || errors.Is(err, client.ErrConflict) && oldmessage.ServerBefore03.In(err)
}
