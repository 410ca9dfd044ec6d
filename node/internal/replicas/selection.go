package replicas

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/node/holdings"
)

// The files that a Set keeps in the data directory.
const (
	selectionFile   = "keyspaces" // the keyspaces joined and left at run time, as a JSON holdings.Changes
	provisionalFile = "early"     // the IDs of the keyspaces created before the keyspace registry synced, one per line
)

// MaxSelected is the maximum number of keyspace names in a node's configuration. It is
// also the maximum number of keyspaces that a node can join or leave at run time. The
// limits keep the node's record in the member directory below the size limit of a
// value.
const MaxSelected = 256

// A selection is the set of keyspaces that an operator wants a node to replicate.
type selection struct {
	dir        string           // the data directory, or "" if changes are not persisted
	configured []string         // the names from the node's configuration
	changes    holdings.Changes // joins and leaves at run time, which override the configured names
}

// loadSelection returns the configured names together with the changes persisted in dir.
func loadSelection(dir string, configured []string) (selection, error) {
	s := selection{dir: dir, configured: configured}
	b, err := readOptional(dir, selectionFile)
	if err == nil && b != nil {
		err = json.Unmarshal(b, &s.changes)
	}
	if err != nil {
		return s, fmt.Errorf("read joined keyspaces from file %s: %w", filepath.Join(dir, selectionFile), err)
	}
	slices.Sort(s.changes.Joined)
	slices.Sort(s.changes.Left)
	return s, nil
}

// StoredWishes returns the keyspaces that the node with the given data directory and configured
// names replicates, including those that it has joined at run time.
func StoredWishes(dir string, configured []string) (holdings.Wishes, error) {
	s, err := loadSelection(dir, configured)
	return s.wishes(), err
}

func (s *selection) wishes() holdings.Wishes { return holdings.NewWishes(s.configured, s.changes) }

// update replaces the list of run-time joins and leaves. If the new list cannot be
// persisted, update has no effect.
func (s *selection) update(next holdings.Changes) error {
	if len(next.Joined)+len(next.Left) > MaxSelected {
		return fmt.Errorf("%w: a node can join or leave at most %d keyspaces at run time, and this node has reached that limit", client.ErrTooLarge, MaxSelected)
	}
	if s.dir != "" {
		b, err := json.Marshal(next)
		if err == nil {
			err = durable.ReplaceFile(filepath.Join(s.dir, selectionFile), append(b, '\n'))
		}
		if err != nil {
			return fmt.Errorf("save the list of keyspaces that this node has joined or left: %w", err)
		}
	}
	s.changes = next
	return nil
}

// readOptional returns the contents of a file in dir, or nil if dir is "" or the file does
// not exist.
func readOptional(dir, file string) ([]byte, error) {
	if dir == "" {
		return nil, nil
	}
	b, err := os.ReadFile(filepath.Join(dir, file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}
