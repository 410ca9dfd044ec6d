package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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

// archiveDataDir moves the contents of dir to a new subdirectory, whose path it returns. The
// directory itself stays, because it may be a mount point. The caller holds the lock on dir.
//
// The certificate moves last. After a crash, the node thus still belongs to its old cluster, or
// has none of that cluster's data, which must never replicate to the new one.
func archiveDataDir(dir string, now time.Time) (string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	archive, err := os.MkdirTemp(dir, archivePrefix+now.UTC().Format("20060102-"))
	if err != nil {
		return "", err
	}
	var data []string
	last := []string{"security", leftFile}
	for _, e := range entries {
		stays := e.Name() == "lock" || e.Name() == "lost+found" || strings.HasPrefix(e.Name(), archivePrefix)
		if !stays && !slices.Contains(last, e.Name()) {
			data = append(data, e.Name())
		}
	}
	for _, names := range [][]string{data, last} {
		for _, name := range names {
			if err := os.Rename(filepath.Join(dir, name), filepath.Join(archive, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return "", fmt.Errorf("move the old cluster's data to %s: %w", archive, err)
			}
		}
		if err := errors.Join(durable.SyncDir(archive), durable.SyncDir(dir)); err != nil {
			return "", err
		}
	}
	return archive, nil
}
