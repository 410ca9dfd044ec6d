package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/crdt"
)

// annotatedFormat is the format version of a store that has held annotations: expiry
// cells or increments. It differs from version 1 only in that. Older releases cannot
// interpret such cells, and the number makes them reject the store with ErrFormat
// instead of reporting damage or serving wrong values.
const annotatedFormat = 2

// raiseFormat stores annotatedFormat in the bbolt file before the first annotation
// enters the log. s.mu must be held; it is released while the file is written.
func (s *disk) raiseFormat(b *Batch) error {
	if s.annotated || !slices.ContainsFunc(b.Keyspaces, func(k KeyspaceBatch) bool {
		return slices.ContainsFunc(k.Put, (*crdt.Cell).Annotation)
	}) {
		return nil
	}
	if s.closed || s.failed != nil || s.db == nil {
		return nil // the commit fails anyway
	}
	s.mu.Unlock()
	s.swapMu.Lock()
	defer s.swapMu.Unlock()
	c := checkpoint{db: s.db}
	err := wrapDiskFull(c.tryUpdate(func(tx *bolt.Tx) error {
		return tx.Bucket(bucketMeta).Put(keyFormat, binary.LittleEndian.AppendUint32(nil, annotatedFormat))
	}))
	s.mu.Lock()
	s.stuckTx = s.stuckTx || c.stuckTx
	switch {
	case err == nil:
		s.annotated = true
		return nil
	case s.closed:
		return ErrClosed
	case errors.Is(err, ErrFull) && !c.stuckTx:
		s.updateStats(countRefusal)
		return err
	}
	return s.fail(fmt.Errorf("write the format version to the database file: %w", err))
}
