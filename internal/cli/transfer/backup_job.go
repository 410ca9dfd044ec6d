package transfer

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
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/backup"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/remote"
	"github.com/meshkv/meshkv/internal/format/display"
)

// concurrentProbes limits how many strong keyspaces are checked for a quorum at once. It
// equals the maximum number of keyspaces in one Raft group. If a group has lost its
// quorum, the checks of all its keyspaces can therefore time out together, instead of one
// after another.
const concurrentProbes = 64

// A securityBackuper is a connection that can save and restore security records: client
// permissions and node revocations.
type securityBackuper interface {
	BackupSecurity(ctx context.Context, cursor string) (client.SecurityPage, error)
	RestoreSecurity(ctx context.Context, r client.SecurityRestore) (client.RestoredSecurity, error)
}

// A backupJob writes one backup.
type backupJob struct {
	client   *Client
	node     remote.Node
	stale    bool // read a strong keyspace from a single replica if it has no quorum
	security bool // include client permissions and node revocations
	report   *Report

	out    *backup.Writer
	causes []error // the error for each entry of report.Missing
}

// A strongSource is the result of probing a strong keyspace before its backup.
type strongSource struct {
	head backup.Keyspace
	// hasPools is true if the keyspace's allocation pools can be listed. It is false if
	// the servers are too old to list pools, or if only a read-only replica is
	// reachable.
	hasPools bool
	err      error
}

// write saves the given keyspaces to w. An unavailable keyspace is recorded as missing,
// and does not stop the backup. If every keyspace is unavailable, write returns an
// error.
func (j *backupJob) write(ctx context.Context, w io.Writer, all []client.KeyspaceInfo) error {
	st, err := j.node.Status(ctx)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(w, 64<<10)
	if j.out, err = backup.NewWriter(buffered, backup.Head{Node: st.Name, Program: j.client.Version, At: time.Now().UTC()}); err != nil {
		return err
	}
	if err := j.saveSecurity(ctx); err != nil {
		return fmt.Errorf("save security records (client permissions and node revocations): %w", err)
	}
	defer j.client.progress("")
	sources := j.probeAll(ctx, all)
	for i, info := range all {
		saved := KeyspaceReport{Name: info.Name, Mode: info.Mode}
		if info.Mode == modeStrong {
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
		missing := backup.Missing{Name: info.Name, Reason: err.Error()}
		j.report.Missing, j.causes = append(j.report.Missing, missing), append(j.causes, err)
		if err := j.out.Missing(missing); err != nil {
			return err
		}
	}
	if len(j.causes) > 0 && len(j.report.Keyspaces) == 0 {
		return j.incompleteError("nothing was saved")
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

// incompleteError returns the error for a backup that lacks keyspaces. The argument
// outcome is a phrase for the error message that describes what was saved.
func (j *backupJob) incompleteError(outcome string) error {
	names := make([]string, len(j.report.Missing))
	for i, m := range j.report.Missing {
		names[i] = m.Name
	}
	f := &usererr.Error{Cause: j.causes[0], Text: fmt.Sprintf("cannot read %s (%v); %s", strings.Join(names, ", "), j.causes[0], outcome)}
	if slices.ContainsFunc(j.causes, isUnavailable) {
		if f.Cause = client.ErrUnavailable; !j.stale {
			f.Text += "; --allow-stale reads a strong keyspace without a quorum from one replica, which may lack recent writes"
		}
	}
	return f
}

func (j *backupJob) saveSecurity(ctx context.Context) error {
	c, ok := j.node.(securityBackuper)
	if !ok || !j.security {
		return nil
	}
	for cursor := ""; ; {
		page, err := c.BackupSecurity(ctx, cursor)
		if remote.IsUnknownOperation(err) {
			fmt.Fprintln(j.client.messages(), "warning: the node is too old to provide security records, so revocations and permissions are not saved")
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

func (j *backupJob) saveEventual(ctx context.Context, info *client.KeyspaceInfo, saved *KeyspaceReport) error {
	k := backup.Keyspace{Name: info.Name, Mode: info.Mode}
	if info.Settings != (client.KeyspaceSettings{}) {
		k.Settings = &info.Settings
	}
	ks, err := j.node.Keyspace(ctx, info.Name)
	if err == nil {
		err = j.saveKeys(k, info, client.PackedContents(ctx, ks))
	}
	if err != nil {
		return err
	}
	return j.end(saved)
}

// saveKeys starts a keyspace's section of the backup and writes its keys.
func (j *backupJob) saveKeys(k backup.Keyspace, info *client.KeyspaceInfo, chunks iter.Seq2[[]byte, error]) error {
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
		j.client.progress(fmt.Sprintf("%s: %s of about %s values", info.Name, display.Thousands(j.out.Count().Changes), display.Thousands(max(info.Cells, info.Keys))))
	}
	return nil
}

func (j *backupJob) end(saved *KeyspaceReport) error {
	count, err := j.out.End()
	saved.Keys, saved.Bound = count.Keys, saved.Bound+count.Bound
	return err
}

// probeAll probes the strong keyspaces. The probes run concurrently, because a probe of
// a keyspace without a quorum blocks until it times out.
func (j *backupJob) probeAll(ctx context.Context, all []client.KeyspaceInfo) []strongSource {
	sources := make([]strongSource, len(all))
	permits := make(chan struct{}, concurrentProbes)
	var work sync.WaitGroup
	for i, info := range all {
		if info.Mode == modeStrong {
			permits <- struct{}{}
			work.Go(func() {
				sources[i] = j.probe(ctx, info.Name)
				<-permits
			})
		}
	}
	work.Wait()
	return sources
}

// probe finds out whether a strong keyspace has a quorum, and reads its configuration.
func (j *backupJob) probe(ctx context.Context, name string) (src strongSource) {
	src.head = backup.Keyspace{Name: name, Mode: modeStrong}
	_, src.err = strongCall(ctx, j.node, name, &client.StrongCall{Kind: client.CallStatus})
	if src.head.Stale = j.stale && isUnavailable(src.err); src.err != nil && !src.head.Stale {
		return src
	}
	group, err := j.node.StrongInfo(ctx, name)
	if src.err = nil; err != nil {
		// With --allow-stale, continue even if no server can report the keyspace's
		// configuration. A restore then uses the defaults.
		if !src.head.Stale {
			src.err = err
		}
		return src
	}
	src.head.Quota, src.head.OwnLog, src.hasPools = group.Quota, !strings.HasPrefix(group.Group, remote.SharedLogPrefix), true
	voters := slices.DeleteFunc(group.Voters, func(v client.StrongVoter) bool { return v.Role != "voter" })
	src.head.Voters = cmp.Or(group.WantedVoters, len(voters))
	return src
}

// strongCall sends one low-level call to a strong keyspace.
func strongCall(ctx context.Context, c remote.Node, keyspace string, call *client.StrongCall) (client.StrongReply, error) {
	caller, ok := c.(client.StrongCaller)
	if !ok {
		return client.StrongReply{}, client.ErrNeedsStrong
	}
	return caller.StrongCall(ctx, keyspace, call)
}

func (j *backupJob) saveStrong(ctx context.Context, info *client.KeyspaceInfo, src *strongSource, saved *KeyspaceReport) error {
	if src.err != nil {
		return src.err
	}
	k := src.head
	s, err := j.node.Strong(ctx, k.Name)
	if err != nil {
		return err
	}
	if src.hasPools {
		r, err := strongCall(ctx, j.node, k.Name, &client.StrongCall{Kind: client.CallNextPool, Local: k.Stale})
		if err != nil && !errors.Is(err, client.ErrBadRequest) && !(k.Stale && isUnavailable(err)) {
			return err
		}
		k.Revision, k.HighWater, src.hasPools = r.Revision, uint64(r.Token), err == nil
	}
	o := client.ListOptions{Local: k.Stale}
	if !k.Stale {
		at, err := s.Txn(ctx, &client.Txn{})
		if err != nil {
			return err
		}
		k.Revision, o.Revision = at.Revision, at.Revision
	}
	if err := j.saveKeys(k, info, j.strongContents(ctx, s, &o)); err != nil {
		return err
	}
	saved.Stale, saved.PoolsUnknown = k.Stale, !src.hasPools
	// Unlike keys, allocation pools cannot be read at a past revision. Read them after
	// the keys, so that the backup includes every allocated block that a saved key may
	// refer to.
	if src.hasPools {
		if err := j.savePools(ctx, &k, saved); err != nil {
			return fmt.Errorf("save allocation pools: %w", err)
		}
	}
	return j.end(saved)
}

func (j *backupJob) savePools(ctx context.Context, k *backup.Keyspace, saved *KeyspaceReport) error {
	for name := ""; ; saved.Pools++ {
		r, err := strongCall(ctx, j.node, k.Name, &client.StrongCall{Kind: client.CallNextPool, Name: name, Local: k.Stale})
		if err != nil || len(r.Keys) == 0 {
			return err
		}
		name = r.Keys[0]
		pool := backup.Pool{Name: []byte(name), First: r.First, Last: r.First + r.Size}
		for a, err := range allocations(ctx, j.node, k.Name, name, 0, k.Stale) {
			switch {
			case errors.Is(err, client.ErrNotFound): // the pool was removed concurrently
				continue
			case err != nil:
				return err
			case a.Session != 0:
				saved.Bound++
				continue
			case len(pool.Blocks) == client.MaxSavedBlocks:
				if err := j.out.Pool(pool); err != nil {
					return err
				}
				pool.Blocks = pool.Blocks[:0]
			}
			pool.First, pool.Last = min(pool.First, a.First), max(pool.Last, a.First+a.Size-1) // the pool may have grown concurrently
			pool.Blocks = append(pool.Blocks, client.SavedBlock{First: a.First, Size: a.Size, Token: a.Token, Label: []byte(a.Label)})
			saved.Blocks++
		}
		if err := j.out.Pool(pool); err != nil {
			return err
		}
	}
}

// allocations yields the allocated blocks of a pool in ascending order, starting with
// the first block at or above from. The iteration ends after the first error.
func allocations(ctx context.Context, c remote.Node, keyspace, pool string, from uint64, local bool) iter.Seq2[client.Allocation, error] {
	return func(yield func(client.Allocation, error) bool) {
		for {
			r, err := strongCall(ctx, c, keyspace, &client.StrongCall{Kind: client.CallListPool, Name: pool, First: from, Local: local})
			if err != nil {
				yield(client.Allocation{}, err)
				return
			}
			for _, a := range r.Allocations {
				if !yield(a, nil) {
					return
				}
				from = a.First + a.Size
			}
			if len(r.Allocations) == 0 || from == 0 { // the cursor overflows to 0 if a block ends at the largest integer
				return
			}
		}
	}
}
