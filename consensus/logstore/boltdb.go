package logstore

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/iomutex"
	"github.com/meshkv/meshkv/storage"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// boltFiles is the BoltDB engine, which stores each group in its own file.
type boltFiles struct {
	dir     string
	entries int // capacity of each group's entry cache

	mu     iomutex.Mutex // protects the fields below; held while files are opened and removed, which is rare
	open   map[string]boltFile
	closed bool
}

// A boltFile is one group's log. Its newest entries are read from a cache.
type boltFile struct {
	raft.LogStore // a cache that wraps file
	raft.StableStore
	file *raftboltdb.BoltStore
	path string
}

// commit calls write, subject to the faults of a simulated disk.
func (f boltFile) commit(write func() error) error {
	if err := durable.SimulateSync(f.path); err != nil {
		return err
	}
	return write()
}

// StoreLog implements raft.LogStore.
func (f boltFile) StoreLog(log *raft.Log) error { return f.StoreLogs([]*raft.Log{log}) }

// StoreLogs implements raft.LogStore.
func (f boltFile) StoreLogs(logs []*raft.Log) error {
	return f.commit(func() error { return f.LogStore.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (f boltFile) DeleteRange(first, last uint64) error {
	return f.commit(func() error { return f.LogStore.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (f boltFile) Set(key, value []byte) error {
	return f.commit(func() error { return f.StableStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore.
func (f boltFile) SetUint64(key []byte, value uint64) error {
	return f.commit(func() error { return f.StableStore.SetUint64(key, value) })
}

func openBoltDB(dir string, o *Options) *boltFiles {
	return &boltFiles{dir: dir, open: make(map[string]boltFile), entries: o.orDefaults().CacheEntries}
}

// boltOptions returns the bbolt options for log files. The freelist is not synced,
// because after many entries are deleted it would be rewritten with every commit.
func boltOptions() *bolt.Options {
	return &bolt.Options{
		Timeout:        time.Second,
		NoFreelistSync: true,
		FreelistType:   bolt.FreelistMapType,
		NoStatistics:   true,
	}
}

func openError(path string, err error) error {
	if errors.Is(err, bolterrors.ErrTimeout) {
		return fmt.Errorf("%s is %w", path, storage.ErrLocked)
	}
	for _, damage := range []error{bolterrors.ErrInvalid, bolterrors.ErrVersionMismatch, bolterrors.ErrChecksum} {
		if errors.Is(err, damage) {
			return &storage.DamageError{File: path, Reason: err.Error(), Cause: err}
		}
	}
	return fmt.Errorf("open %s: %w", path, err)
}

func (b *boltFiles) path(name string) string {
	return filepath.Join(b.dir, "raft-"+hex.EncodeToString([]byte(name))+".db")
}

// Group implements Engine. The name is part of a file name, which limits its length.
func (b *boltFiles) Group(name string) (Log, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	f, ok := b.open[name]
	switch {
	case b.closed:
		return nil, storage.ErrClosed
	case name == "":
		return nil, fmt.Errorf("%w: empty Raft group name", storage.ErrInvalid)
	case ok:
		return f, nil
	case len(b.open) == maxGroups:
		return nil, fmt.Errorf("%w: the log store cannot hold more than %d groups", storage.ErrInvalid, maxGroups)
	}
	path := b.path(name)
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: boltOptions(), NoSync: durable.Simulated(path)})
	if err != nil {
		return nil, openError(path, err)
	}
	cache, err := raft.NewLogCache(b.entries, store)
	if err == nil {
		err = durable.SyncDir(b.dir)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	f = boltFile{cache, store, store, path}
	b.open[name] = f
	return f, nil
}

// Remove implements Engine.
func (b *boltFiles) Remove(name string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return storage.ErrClosed
	}
	if f, ok := b.open[name]; ok {
		delete(b.open, name)
		if err := f.file.Close(); err != nil {
			return err
		}
	}
	if err := os.Remove(b.path(name)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return durable.SyncDir(b.dir)
}

// Close implements Engine. It may be called more than once.
func (b *boltFiles) Close() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	var errs []error
	for name, f := range b.open {
		errs = append(errs, f.file.Close())
		delete(b.open, name)
	}
	return errors.Join(errs...)
}
