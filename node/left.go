package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/wait"
)

const (
	// leftFile exists in the data directory from the node's departure until its next start. It
	// lets [Enroll] start over without abandoning a cluster that still counts on the node.
	leftFile = "left"
	// archivePrefix starts the names of the subdirectories that hold the data of earlier enrollments.
	archivePrefix = "before-join-"
	// partialArchive is the name of that subdirectory until all files are in it.
	partialArchive = archivePrefix + "partial"
	// exitTimeout is how long Enroll waits for a node that has just left to stop.
	exitTimeout = 30 * time.Second
	// exitPollInterval is how often it checks.
	exitPollInterval = 100 * time.Millisecond
)

// markLeft records that the node has left its cluster.
func (n *Node) markLeft() {
	if n.cfg.inMemory() || !n.Secured() {
		return
	}
	if err := durable.ReplaceFile(n.inDir(leftFile), nil); err != nil {
		n.log.Warn("failed to record that this node has left; to join another cluster, move the data directory aside", "err", err)
	}
}

// unmarkLeft undoes markLeft, because a node that starts is a member again.
func (n *Node) unmarkLeft() {
	if n.cfg.inMemory() || !hasLeft(n.cfg.DataDir) {
		return
	}
	if err := os.Remove(n.inDir(leftFile)); err != nil {
		n.log.Warn("failed to delete the record that this node had left", "err", err)
	}
}

func hasLeft(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, leftFile))
	return err == nil
}

// awaitExit waits until a node that has left has released dir. The API confirms a departure
// before the node shuts down.
func awaitExit(ctx context.Context, dir string) {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	for hasLeft(dir) && InUse(dir) && wait.Sleep(ctx, exitPollInterval) == nil {
	}
}

// hasPartialArchive reports whether archiveDataDir has started on dir, but not finished.
func hasPartialArchive(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, partialArchive))
	return err == nil
}

// checkNoPartialArchive keeps a node from starting on a part of its old files.
func (c *Config) checkNoPartialArchive() error {
	if c.inMemory() || !hasPartialArchive(c.DataDir) {
		return nil
	}
	return fmt.Errorf("%w: joining another cluster was interrupted while the old data was moved to %s; repeat 'meshkv join', or move the files back and delete that directory",
		ErrDataDir, filepath.Join(c.DataDir, partialArchive))
}

// resumeArchive completes an interrupted archiveDataDir. It returns "" if there is none.
func resumeArchive(dir string, now time.Time) (string, error) {
	if !hasPartialArchive(dir) {
		return "", nil
	}
	lock, err := lockDataDir(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()
	return archiveDataDir(dir, now)
}

// archiveDataDir moves the contents of dir to a new subdirectory, whose path it returns. The
// directory itself stays, because it may be a mount point. The caller holds the lock on dir.
func archiveDataDir(dir string, now time.Time) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	partial := filepath.Join(dir, partialArchive)
	if err := cmp.Or(os.MkdirAll(partial, 0o700), durable.SyncDir(dir)); err != nil {
		return "", err
	}
	for _, e := range entries {
		if e.Name() == "lock" || e.Name() == "lost+found" || strings.HasPrefix(e.Name(), archivePrefix) {
			continue
		}
		if err := os.Rename(filepath.Join(dir, e.Name()), filepath.Join(partial, e.Name())); err != nil {
			return "", fmt.Errorf("move the old cluster's data aside: %w", err)
		}
	}
	if err := cmp.Or(durable.SyncDir(partial), durable.SyncDir(dir)); err != nil {
		return "", err
	}
	archive := filepath.Join(dir, archivePrefix+now.UTC().Format("20060102-")+strings.ToLower(rand.Text()[:8]))
	return archive, cmp.Or(os.Rename(partial, archive), durable.SyncDir(dir))
}
