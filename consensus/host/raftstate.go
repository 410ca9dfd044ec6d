package host

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/logstore"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/model/problem"
	"github.com/meshkv/meshkv/storage"
)

// Raft assumes that a server remembers every vote that it has cast and every entry that
// it has acknowledged. A server that lost its logs but kept its disk ID could help
// elect a leader that lacks committed entries. So if the identity file or any log is
// missing, the remaining files are archived, and the server starts under a new disk ID
// as if its disk were empty.

// errStateLost means that files of the Raft state are missing.
var errStateLost = errors.New("part of the Raft state is missing")

// openState opens the identity file and the log store.
func (h *Host) openState() error {
	err := h.openWholeState()
	if errors.Is(err, errStateLost) {
		if err = h.replaceIdentity(err); err == nil {
			err = h.openWholeState()
		}
	}
	return h.withRepairAdvice(err)
}

// withRepairAdvice appends repair instructions to an error about corrupt files.
func (h *Host) withRepairAdvice(err error) error {
	if !errors.Is(err, storage.ErrDamaged) || errors.Is(err, storage.ErrFormat) {
		return err
	}
	return fmt.Errorf("%w. To repair this server, move %s aside and restart it. It then rejoins under a new disk ID and copies the data from the other voters. "+
		"A strong keyspace whose only voter is this server has no other copy: keep the files, run 'meshkv recover --force' after the restart, and restore a backup", err, h.cfg.Dir)
}

// openWholeState is like openState, but returns errStateLost if files are missing.
func (h *Host) openWholeState() (err error) {
	dir := h.cfg.Dir
	files, err := stateFiles(dir)
	if err != nil {
		return err
	}
	if len(files) > 0 && files[0] != identityName {
		return fmt.Errorf("%w: %s does not exist", errStateLost, filepath.Join(dir, identityName))
	}
	if h.identity, err = openIdentity(dir, h.cfg.Name); err != nil {
		return err
	}
	if h.identity.get().Replaced {
		return h.replacedError()
	}
	if err := h.identity.claimLogStore(h.cfg.LogStore); err != nil {
		return err
	}
	h.engine, err = logstore.OpenEngine(h.cfg.LogStore, dir, &logstore.Options{Fsync: h.cfg.Fsync})
	if errors.Is(err, storage.ErrDamaged) && errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %v", errStateLost, err)
	}
	if err != nil {
		return fmt.Errorf("open the Raft log of strong keyspaces: %w", err)
	}
	if err := h.checkLogs(); err != nil {
		return errors.Join(err, h.engine.Close())
	}
	return nil
}

// checkLogs returns errStateLost if the log store lacks the log of a replica.
func (h *Host) checkLogs() error {
	file := h.identity.get()
	var missing []string
	for _, store := range slices.Sorted(maps.Keys(file.Stores)) {
		exists, err := logstore.Exists(h.engine, store)
		if err != nil {
			return fmt.Errorf("check whether the Raft log of keyspace %s exists: %w", store, err)
		}
		if !exists {
			missing = append(missing, store)
		}
	}
	for _, store := range missing {
		if file.requiresLog(store, len(missing) == len(file.Stores)) {
			return fmt.Errorf("%w: the log of %s does not exist", errStateLost, store)
		}
	}
	return nil
}

// requiresLog reports whether the Raft log named store must exist, so that its absence
// means data loss. The argument allMissing is true if all other logs of this server are
// missing too.
func (f identityFile) requiresLog(store string, allMissing bool) bool {
	if required, recorded := f.Logs[store]; recorded {
		return required
	}
	// Earlier versions of meshkv did not record whether a log must exist. They added a
	// log to the identity file before creating it, and removed it from that file after
	// deleting it. A crash in between can leave one listed log missing without any data
	// loss. Accept that explanation only if the group has not started, or this server
	// has left it.
	for _, e := range f.Entries {
		if storeOf(&e.Keyspace) == store && e.Keyspace.Started && !slices.Contains(f.Left, f.Stores[store]) {
			return true
		}
	}
	return allMissing
}

// stateFiles returns the names of the files and directories in dir that hold Raft
// state, starting with the identity file.
func stateFiles(dir string) (names []string, err error) {
	for _, name := range []string{identityName, groupsDir} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			names = append(names, name)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	logs, err := logstore.Files(dir)
	return append(names, logs...), err
}

// replaceIdentity archives what is left of the Raft state, and writes an identity
// file with a new disk ID. It deletes nothing: this may be the last copy of a keyspace.
func (h *Host) replaceIdentity(cause error) error {
	var old identityFile
	if h.identity != nil {
		old = h.identity.get()
	}
	archive, err := archiveState(h.cfg.Dir)
	if err != nil {
		return fmt.Errorf("%v; moving the remaining files to an archive directory failed: %w", cause, err)
	}
	id, err := openIdentity(h.cfg.Dir, h.cfg.Name)
	if err != nil {
		return err
	}
	h.log.Error("Raft state is incomplete: this server rejoins under a new disk ID, with no data. The remaining files were moved to an archive directory, which you can delete once this server is a voter again",
		"err", cause, "old_disk", old.Disk, "disk", id.get().Disk, "archive", archive)
	// Keep the record of the existing placement table, so that the server does not
	// bootstrap a second one.
	return id.update(func(f *identityFile) { f.Cluster, f.System, f.Joined = old.Cluster, old.System, old.Joined })
}

// archivePrefix starts the name of each directory that archiveState creates.
const archivePrefix = "incomplete-"

// Archives returns the directories into which the host has moved incomplete Raft state.
func (h *Host) Archives() (paths []string) {
	entries, _ := os.ReadDir(h.cfg.Dir) // Open has read it
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), archivePrefix) {
			paths = append(paths, filepath.Join(h.cfg.Dir, e.Name()))
		}
	}
	return paths
}

// archiveState moves the Raft state into a new subdirectory of dir, and returns the
// subdirectory's path. It does not rename dir itself, which may be a mount point. The
// identity file moves first, so that the next start completes the move after a crash.
func archiveState(dir string) (string, error) {
	names, err := stateFiles(dir)
	if err != nil {
		return "", err
	}
	archive, err := os.MkdirTemp(dir, archivePrefix+time.Now().UTC().Format("20060102")+"-")
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(archive, name)); err != nil {
			return "", err
		}
		if err := errors.Join(durable.SyncDir(archive), durable.SyncDir(dir)); err != nil {
			return "", err
		}
	}
	return archive, nil
}

// claimLogStore records which kind of log store this server uses. It refuses to change
// the kind while the server has replicas, because a different kind of store would not
// find their logs.
func (id *identity) claimLogStore(kind logstore.Kind) error {
	if kind == "" {
		kind = logstore.Journal
	}
	switch file := id.get(); {
	case file.LogStore == kind: // no write, so that the server starts on a full disk
		return nil
	case len(file.Stores) > 0:
		return fmt.Errorf("%w: this server's replicas use log-store %s, not %s; set log-store back to %s", ErrIdentity, file.LogStore, kind, file.LogStore)
	}
	return id.update(func(f *identityFile) { f.LogStore = kind })
}

// Faults returns the current problems with this server's storage. Each error includes
// repair advice.
func (h *Host) Faults() (faults []error) {
	if h.DiskStalled() {
		faults = append(faults, &problem.Error{Problem: problem.Problem{
			Code:    problem.RaftStalled,
			Subject: h.cfg.Dir,
			Cause:   fmt.Sprintf("a write to the Raft log in %s has been pending for over %v, so this server cannot lead or acknowledge writes", h.cfg.Dir, group.StallTimeout),
			Fix:     "check its disk",
		}})
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(h.damaged)) {
		faults = append(faults, h.damaged[name])
	}
	return append(faults, h.lostCommits.faults()...)
}

// DiskStalled reports whether a write to a Raft log has been pending for
// group.StallTimeout or longer.
func (h *Host) DiskStalled() bool {
	return slices.ContainsFunc(h.allRunning(), func(r *localGroup) bool { return r.raft().Stalled() })
}
