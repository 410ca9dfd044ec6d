package replicas

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/internal/base/oserr"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/system"
)

// A provisionalList writes the IDs of the provisional keyspaces to the data directory. It is safe
// for concurrent use.
type provisionalList struct {
	dir     string
	mu      iomutex.Mutex                 // serializes the writes
	unsaved atomic.Pointer[[]holdings.ID] // the current list, if a full disk has rejected it
}

// save writes a list that takes effect only if save succeeds.
func (l *provisionalList) save(ids []holdings.ID) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	err := writeProvisional(l.dir, ids)
	if err == nil {
		l.unsaved.Store(nil)
	}
	return err
}

// saveEventually writes a list that is in effect already. If the disk is full, it leaves that to retry.
func (l *provisionalList) saveEventually(ids []holdings.ID) error {
	l.mu.Lock()
	l.unsaved.Store(&ids)
	l.mu.Unlock()
	return l.retry()
}

// retry writes the list of saveEventually, unless that is done. A full disk is not an error.
func (l *provisionalList) retry() error {
	if l.unsaved.Load() == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	ids := l.unsaved.Load()
	if ids == nil {
		return nil
	}
	err := writeProvisional(l.dir, *ids)
	if oserr.DiskFull(err) {
		return nil
	}
	l.unsaved.Store(nil)
	return err
}

// readProvisional returns the IDs that writeProvisional persisted in dir.
func readProvisional(dir string) (ids []holdings.ID, err error) {
	b, err := readOptional(dir, provisionalFile)
	if err != nil {
		return nil, fmt.Errorf("read the list of keyspaces that this node created before it reached its cluster: %w", err)
	}
	for _, text := range strings.Fields(string(b)) {
		if id, err := system.ParseID(text); err == nil {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// writeProvisional persists the IDs of the provisional keyspaces, unless dir is "".
func writeProvisional(dir string, ids []holdings.ID) error {
	if dir == "" {
		return nil
	}
	var text strings.Builder
	for _, id := range ids {
		text.WriteString(id.String() + "\n")
	}
	if err := durable.ReplaceFile(filepath.Join(dir, provisionalFile), []byte(text.String())); err != nil {
		return fmt.Errorf("save the list of keyspaces that this node created before it reached its cluster: %w", err)
	}
	return nil
}
