package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/format/display"
	"github.com/meshkv/meshkv/internal/format/reply"
)

// KeptInfix and the file's modification time are appended to the name of a backup that is not
// replaced, because the cluster may have lost its data. A backup job can run after the cluster
// was rebuilt or recovered, and before the operator has restored the job's last file.
const KeptInfix = ".kept-"

// An outline is what decides whether a new backup may replace an earlier one.
type outline struct {
	emptyCluster bool // it covers all keyspaces, and has no data; a single keyspace, such as a queue, may often be empty
	strong       []Keyspace
}

// followsLoss reports whether lossSince can find a loss, whatever the earlier backup is.
func (o outline) followsLoss() bool {
	return o.emptyCluster || slices.ContainsFunc(o.strong, func(k Keyspace) bool { return k.epoch() > 0 })
}

// lossSince returns why the cluster may have lost data of an earlier backup, or "".
func (o outline) lossSince(earlier *File) string {
	for _, p := range earlier.Parts {
		switch {
		case p.Count.Keys == 0 && p.pools.offset == 0:
		case o.emptyCluster:
			return "the cluster is empty"
		case slices.ContainsFunc(o.strong, func(k Keyspace) bool { return k.isRecoveryOf(&p.Keyspace) }):
			return fmt.Sprintf("keyspace %s has been recovered since the earlier backup", p.Keyspace.Name)
		}
	}
	return ""
}

// isRecoveryOf reports whether k is the keyspace earlier after a recovery of its Raft group. Without
// the IDs of the groups, a restored or re-created keyspace cannot be told from a recovered one.
func (k *Keyspace) isRecoveryOf(earlier *Keyspace) bool {
	switch {
	case k.Name != earlier.Name || k.Mode != earlier.Mode:
		return false
	case k.Group == "" || earlier.Group == "":
		return k.epoch() > earlier.epoch()
	}
	return k.Group != earlier.Group && reply.KeyspaceID(k.Group) == reply.KeyspaceID(earlier.Group)
}

// reasonToKeep returns why the new backup must not replace the file at path, or "".
func (o outline) reasonToKeep(path string) string {
	if !o.followsLoss() {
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
	return o.lossSince(earlier)
}

// keepEarlier preserves the backup at path if the cluster may have lost its data.
func (j *saveJob) keepEarlier(path string) error {
	info, err := os.Stat(path) // before reading the file, which a concurrent backup may replace
	if err != nil || info.Size() == 0 {
		return nil
	}
	hasPools := slices.ContainsFunc(j.report.Keyspaces, func(k KeyspaceReport) bool { return k.Pools > 0 })
	o := outline{emptyCluster: len(j.opts.Keyspaces) == 0 && j.report.Keys == 0 && !hasPools, strong: j.strong}
	reason := o.reasonToKeep(path)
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
