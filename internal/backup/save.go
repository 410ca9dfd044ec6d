package backup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/backup/describe"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
	"github.com/meshkv/meshkv/internal/model/provenance"
)

// SaveOptions configure [Save].
type SaveOptions struct {
	// Keyspaces selects the keyspaces to save. If it is empty, all keyspaces are saved,
	// along with client permissions and node revocations.
	Keyspaces []string
	// DryRun only reports what would be saved, and does not touch the output.
	DryRun bool
	// AllowStale lets the backup read a strong keyspace from a single replica if the
	// keyspace has no quorum. That replica may lack recent writes.
	AllowStale bool
	// Version is the version of meshkv that is recorded in the header of the backup.
	Version string
	// KeyspacesOf lists the keyspaces that another member replicates. Default: ask the
	// node to relay the call to that member.
	KeyspacesOf func(ctx context.Context, m client.Member) ([]client.KeyspaceInfo, error)
	// Names are the names of the options in messages.
	Names OptionNames
}

// Save writes a point-in-time snapshot of each keyspace to out. If out is a file, it
// is replaced atomically; see also [KeptInfix].
//
// If only some keyspaces are unavailable, Save writes the others and returns both a
// report and an error. Such an incomplete backup does not replace an existing file; it
// is written to the same path with [IncompleteSuffix] appended. After any other error
// the report is nil.
func Save(ctx context.Context, c *bulk.Conn, out Output, o SaveOptions) (*Report, error) {
	if err := checkKeyspaces(o.Keyspaces); err != nil {
		return nil, err
	}
	r := &Report{File: out.Path, DryRun: o.DryRun}
	j := saveJob{conn: c, opts: o, report: r}
	if err := j.run(ctx, out); err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	if len(r.Missing) > 0 {
		return r, fmt.Errorf("backup: %w", j.incompleteError("the other keyspaces were saved to "+r.File))
	}
	return r, nil
}

// checkKeyspaces returns an error for the first invalid keyspace name.
func checkKeyspaces(names []string) error {
	for _, name := range names {
		if err := client.CheckKeyspaceAddress(name); err != nil {
			return err
		}
	}
	return nil
}

// A saveJob writes one backup.
type saveJob struct {
	conn   *bulk.Conn
	opts   SaveOptions
	report *Report

	listed []client.KeyspaceInfo // at the start, including those that are not selected
	strong []Keyspace            // the strong keyspaces that were saved
	out    *Writer
	causes []error  // the error for each entry of report.Missing
	advice []string // how to include the missing keyspaces, without duplicates
}

func (j *saveJob) run(ctx context.Context, out Output) error {
	all, err := j.selectKeyspaces(ctx)
	switch {
	case err != nil:
		return err
	case j.opts.DryRun:
		for _, info := range all {
			j.report.add(KeyspaceReport{Name: info.Name, Mode: info.Mode, Keys: info.Keys, SizeUnknown: info.SizeUnknown})
		}
		return nil
	case out.Writer != nil:
		return j.write(ctx, out.Writer, all)
	}
	diverted, err := writeAtomically(out.Path, func(w io.Writer) (complete bool, err error) {
		err = j.write(ctx, w, all)
		return len(j.report.Missing) == 0, err
	}, func(path string) error { return j.keepEarlier(ctx, path) })
	j.report.File = cmp.Or(diverted, j.report.File)
	return err
}

// write saves the given keyspaces to w. An unavailable keyspace is recorded as missing,
// and does not stop the backup. If every keyspace is unavailable, write returns an
// error.
func (j *saveJob) write(ctx context.Context, w io.Writer, all []client.KeyspaceInfo) error {
	st, err := j.conn.Status(ctx)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(w, 64<<10)
	if j.out, err = NewWriter(buffered, Head{Node: st.Name, Program: j.opts.Version, At: time.Now().UTC()}); err != nil {
		return err
	}
	if err := j.saveSecurity(ctx); err != nil {
		return fmt.Errorf("save security records (client permissions and node revocations): %w", err)
	}
	defer j.conn.ShowProgress("")
	sources := j.probeAll(ctx, all)
	for i, info := range all {
		saved := KeyspaceReport{Name: info.Name, Mode: info.Mode}
		if info.Mode == client.StrongMode {
			err = j.saveStrong(ctx, &info, &sources[i], &saved)
		} else {
			err = j.saveEventual(ctx, &info, &saved)
		}
		if err == nil {
			j.report.add(saved)
			continue
		}
		if ctx.Err() != nil || !isUnreadable(err) {
			return fmt.Errorf("keyspace %s: %w", info.Name, err)
		}
		missing := Missing{Name: info.Name, Reason: err.Error()}
		j.report.Missing, j.causes = append(j.report.Missing, missing), append(j.causes, err)
		if advice := j.advise(info.Mode, err); advice != "" && !slices.Contains(j.advice, advice) {
			j.advice = append(j.advice, advice)
		}
		if err := j.out.Missing(missing); err != nil {
			return err
		}
	}
	if len(j.causes) > 0 && len(j.report.Keyspaces) == 0 {
		return j.incompleteError("nothing was saved")
	}
	saved := slices.DeleteFunc(slices.Clone(all), func(info client.KeyspaceInfo) bool {
		return slices.ContainsFunc(j.report.Missing, func(m Missing) bool { return m.Name == info.Name })
	})
	if err := describe.CheckUnmoved(ctx, j.conn, j.listed, saved); err != nil {
		return err
	}
	return errors.Join(j.out.Close(), buffered.Flush())
}

// isUnreadable reports whether err affects only the keyspace being read, so that the
// backup can continue with the next one.
func isUnreadable(err error) bool {
	return isUnavailable(err) || errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrCompacted) || errors.Is(err, client.ErrNotFound)
}

func isUnavailable(err error) bool {
	return slices.ContainsFunc([]error{client.ErrNoQuorum, client.ErrUnavailable, client.ErrJoining, client.ErrTimeout, context.DeadlineExceeded},
		func(target error) bool { return errors.Is(err, target) })
}

// advise returns what the user can do about a keyspace whose read failed with err, or "".
func (j *saveJob) advise(mode string, err error) string {
	switch {
	case mode == client.StrongMode && isUnavailable(err) && !j.opts.AllowStale:
		return j.opts.Names.AllowStale + " reads a strong keyspace without a quorum from one replica, which may lack recent writes"
	case mode != client.StrongMode && errors.Is(err, client.ErrJoining):
		return "retry after the initial sync; if it does not complete, start or remove the failed nodes that replicate the keyspace"
	}
	return ""
}

// incompleteError returns the error for a backup that lacks keyspaces. The argument
// outcome is a phrase for the error message that describes what was saved.
func (j *saveJob) incompleteError(outcome string) error {
	names := make([]string, len(j.report.Missing))
	for i, m := range j.report.Missing {
		names[i] = m.Name
	}
	f := &usererr.Error{Cause: j.causes[0], Text: fmt.Sprintf("cannot read %s (%v); %s", strings.Join(names, ", "), j.causes[0], outcome)}
	if slices.ContainsFunc(j.causes, isUnavailable) {
		f.Cause = client.ErrUnavailable
	}
	for _, advice := range j.advice {
		f.Text += "; " + advice
	}
	return f
}

func (j *saveJob) saveSecurity(ctx context.Context) error {
	if len(j.opts.Keyspaces) > 0 {
		return nil
	}
	for cursor := ""; ; {
		page, err := reply.Document[client.SecurityPage](j.conn.Call(ctx, &client.Call{Op: client.OpBackupSecurity, Key: cursor}))
		if reply.IsUnknownOperation(err) {
			j.conn.Notef("warning: the node is too old to provide security records, so revocations and permissions are not saved")
			return nil
		}
		if err == nil && page.Count > 0 {
			err = j.out.Security(page.Records)
		}
		j.report.SecurityRecords += page.Count
		if cursor = page.Next; err != nil || cursor == "" {
			return err
		}
	}
}

func (j *saveJob) saveEventual(ctx context.Context, info *client.KeyspaceInfo, saved *KeyspaceReport) error {
	description, err := describe.Read(ctx, j.conn, info)
	if err != nil {
		return err
	}
	k := Keyspace{Name: info.Name, Description: description}
	source := tappedKeyspace{client.NewKeyspace(j.conn, info.Name), j.out}
	if err := j.saveKeys(k, info, client.PackedContents(ctx, source)); err != nil {
		return err
	}
	if j.out.tooLarge {
		j.conn.Notef("warning: %s: all keys are saved, but %v; after a restore, empty the data directory of an old node before it joins", info.Name, provenance.ErrTooLarge)
	}
	return j.end(saved)
}

// saveKeys starts a keyspace's section of the backup and writes its keys.
func (j *saveJob) saveKeys(k Keyspace, info *client.KeyspaceInfo, chunks iter.Seq2[[]byte, error]) error {
	if err := j.out.Begin(k); err != nil {
		return err
	}
	for changes, err := range chunks {
		if errors.Is(err, client.ErrBadRequest) {
			return &usererr.Error{Text: "the node that has this keyspace is too old to support backups; upgrade it, or use 'meshkv export --all'", Cause: err}
		}
		if err == nil {
			err = j.out.Packed(changes)
		}
		if err != nil {
			return err
		}
		j.conn.ShowProgress(fmt.Sprintf("%s: %s of about %s values", info.Name, display.Thousands(j.out.Count().Changes), display.Thousands(max(info.Cells, info.Keys))))
	}
	return nil
}

func (j *saveJob) end(saved *KeyspaceReport) error {
	count, err := j.out.End()
	saved.Keys, saved.Bound = count.Keys, saved.Bound+count.Bound
	return err
}
