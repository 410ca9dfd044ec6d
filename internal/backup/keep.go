package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/fanout"
	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// KeptInfix and the file's modification time are appended to the name of a backup that is not
// replaced, because the cluster may have lost its data. A backup job can run after the cluster
// was rebuilt or recovered, and before the operator has restored the job's last file.
const KeptInfix = ".kept-"

// A summary describes a new backup, as far as needed to decide whether it may replace an earlier one.
type summary struct {
	// noKeys and noPools are about the whole cluster. A single keyspace, such as a queue, may often be empty.
	noKeys, noPools bool
	strong          []Keyspace
}

// mayFollowLoss reports whether lossSince can find a loss for any earlier backup.
func (s summary) mayFollowLoss() bool {
	return s.noKeys || slices.ContainsFunc(s.strong, func(k Keyspace) bool { return k.epoch() > 0 || k.savedWithoutServer() })
}

// lossSince returns why the cluster may have lost data of an earlier backup, or "".
func (s summary) lossSince(earlier *File) string {
	for _, p := range earlier.Parts {
		i := slices.IndexFunc(s.strong, func(k Keyspace) bool { return k.Name == p.Keyspace.Name && k.Mode == p.Keyspace.Mode })
		switch hasKeys := p.Count.Keys > p.Keyspace.fences(); {
		case !hasKeys && p.pools.offset == 0:
		case s.noKeys && (hasKeys || s.noPools):
			return "the cluster has no keys"
		case i < 0:
		case s.strong[i].savedWithoutServer() && !p.Keyspace.savedWithoutServer():
			return fmt.Sprintf("keyspace %s was saved from a read-only replica, which may lack data", p.Keyspace.Name)
		case s.strong[i].isRecoveryOf(&p.Keyspace):
			return fmt.Sprintf("keyspace %s may have lost data in a recovery", p.Keyspace.Name)
		}
	}
	return ""
}

// fences returns how many of the saved keys only record a moved Consul prefix. Even a new keyspace may have those.
func (k *Keyspace) fences() int {
	if k.Mode != client.StrongMode {
		return 0
	}
	return len(k.Consul)
}

// savedWithoutServer reports whether a strong keyspace was saved from a read-only replica, which does
// not show whether the keyspace has been recovered.
func (k *Keyspace) savedWithoutServer() bool { return k.Stale && k.Group == "" && k.Revision == 0 }

// isRecoveryOf reports whether k is the keyspace earlier after a recovery of its Raft group. Without
// the IDs of the groups, a restored or re-created keyspace cannot be told from a recovered one.
func (k *Keyspace) isRecoveryOf(earlier *Keyspace) bool {
	if k.Group == "" || earlier.Group == "" {
		return k.epoch() > earlier.epoch()
	}
	return k.Group != earlier.Group && reply.KeyspaceID(k.Group) == reply.KeyspaceID(earlier.Group)
}

// reasonToKeep returns why the new backup must not replace the file at path, or "".
func (s summary) reasonToKeep(path string) string {
	if !s.mayFollowLoss() {
		return ""
	}
	var earlier *File
	f, err := os.Open(path)
	if err == nil {
		defer f.Close()
		earlier, err = Read(f)
	}
	switch {
	case errors.Is(err, ErrFormat):
		return ""
	case err != nil:
		return fmt.Sprintf("the earlier backup cannot be compared with the new one (%v)", err)
	}
	return s.lossSince(earlier)
}

// keepEarlier preserves the backup at path if the cluster may have lost its data.
func (j *saveJob) keepEarlier(ctx context.Context, path string) error {
	info, err := os.Stat(path) // before reading the file, which a concurrent backup may replace
	if err != nil || info.Size() == 0 {
		return nil
	}
	hasPools := slices.ContainsFunc(j.report.Keyspaces, func(k KeyspaceReport) bool { return k.Pools > 0 })
	keys := j.report.Keys
	for _, k := range j.strong {
		keys -= k.fences()
	}
	s := summary{noKeys: len(j.opts.Keyspaces) == 0 && keys <= 0, noPools: !hasPools, strong: j.strongNow(ctx)}
	reason := s.reasonToKeep(path)
	if reason == "" {
		return nil
	}
	kept, err := keepFile(path, info.ModTime())
	if err != nil {
		return fmt.Errorf("%s, and the earlier file cannot be kept: %w; move that file, or choose another name", reason, err)
	}
	j.conn.Notef("warning: %s, so the earlier file was kept as %s; if data was lost, restore that file, and otherwise delete it",
		display.Printable(reason), display.Printable(kept))
	return nil
}

// strongNow returns the saved strong keyspaces with their current Raft groups, because a recovery may
// have emptied a keyspace between its probe and the reading of its keys. If no server answers, the
// probe's result is the latest that is known.
func (j *saveJob) strongNow(ctx context.Context) []Keyspace {
	now := slices.Clone(j.strong)
	work := fanout.New(concurrentProbes)
	for i := range now {
		if k := &now[i]; k.Group != "" {
			work.Go(func() {
				if info, err := j.conn.StrongInfo(ctx, k.Name); err == nil {
					k.Group, k.Revision = info.Group, max(k.Revision, info.Revision)
				}
			})
		}
	}
	work.Wait()
	return now
}

// keepFile gives a file that is about to be replaced a second name, and returns that name.
func keepFile(name string, modified time.Time) (kept string, err error) {
	kept = name + KeptInfix + modified.UTC().Format("20060102T150405Z")
	// With a link, name never ceases to exist. If kept exists, a concurrent or interrupted
	// backup has preserved the file, and name may already be its replacement.
	if err := os.Link(name, kept); err == nil || errors.Is(err, fs.ErrExist) {
		return kept, nil
	}
	return kept, os.Rename(name, kept) // another user's file, or a file system without hard links
}
