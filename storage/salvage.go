package storage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/model/damage"
)

// Salvage replaces the closed, damaged store in dir with one that holds every readable value
// that the store still refers to. It keeps the damaged files and a report in a new subdirectory,
// damaged-<n>, and returns its path. If the store is intact, Salvage changes nothing and returns "".
//
// The new clocks cover no write whose value may have been lost, so anti-entropy restores such
// values instead of deleting them at the peers.
//
// Salvage first calls review, which may edit the state. If review fails, or the process
// crashes, the store stays damaged. The type of the loss is not covered by the compatibility
// promise.
func Salvage(ctx context.Context, dir string, review func(*State, damage.Loss) error) (keptIn string, err error) {
	return salvageStore(ctx, dir, nil, review)
}

// Scavenge is like [Salvage], but also keeps the intact values that a lost part of the store may
// have referred to. Some of them may have been deleted or overwritten, so the loss lists their keys.
func Scavenge(ctx context.Context, dir string, guess NameGuess, review func(*State, damage.Loss) error) (keptIn string, err error) {
	if guess == nil {
		guess = func(map[string][]*crdt.Cell) []string { return nil }
	}
	return salvageStore(ctx, dir, guess, review)
}

func salvageStore(ctx context.Context, dir string, guess NameGuess, review func(*State, damage.Loss) error) (keptIn string, err error) {
	files, err := storeFiles(dir)
	if err != nil {
		return "", err
	} else if len(files) == 0 {
		return "", fmt.Errorf("%s has no store: %w", dir, os.ErrNotExist)
	}
	s, err := Open(dir, &Options{Blocks: true})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, s.Close()) }() // s holds the directory's lock
	_, cause := s.Load(ctx)
	if !errors.Is(cause, ErrDamaged) || errors.Is(cause, ErrFormat) {
		return "", cause
	}

	r, err := readCellFile(ctx, dir, guess)
	if err != nil {
		return "", err
	}
	if err := r.readLog(ctx, dir); err != nil {
		return "", err
	}
	st := r.state()
	if err := review(&st, r.loss); err != nil {
		return "", err
	}
	return replaceStore(dir, st, r.next, fmt.Sprintf("%v\nUnreadable:\n%s", cause, r.loss.Report()))
}

// storeFiles returns the paths of the store's files that exist in dir.
func storeFiles(dir string) (paths []string, err error) {
	firsts, err := listSegments(dir)
	for _, name := range []string{cellFileName, logEndFileName} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	for _, first := range firsts {
		paths = append(paths, segmentPath(dir, first))
	}
	return paths, err
}

// replaceStore replaces the store in dir with st. next must be above the first record of
// every segment.
//
// The rename of the new bbolt file is the commit point. Before it, the damaged files are all in
// place. After it, the old segments precede the file's position, and count as checkpointed.
func replaceStore(dir string, st State, next uint64, report string) (keptIn string, err error) {
	old, err := storeFiles(dir)
	if err != nil {
		return "", err
	}
	if err := writeNewCellFile(dir, st, next); err != nil {
		return "", errors.Join(fmt.Errorf("write the salvaged data: %w", wrapDiskFull(err)), removeNewCellFile(dir))
	}
	if keptIn, err = keepDamagedFiles(dir, old, report); err != nil {
		return "", fmt.Errorf("keep the damaged files: %w", err)
	}
	log := &wal{dir: dir, nodeID: st.NodeID, files: osFiles{}, next: next}
	if err := errors.Join(log.startSegment(), log.close()); err != nil {
		return "", err
	}
	if err := installNewCellFile(dir); err != nil {
		return "", err
	}
	for _, path := range old {
		if filepath.Base(path) != cellFileName {
			err = errors.Join(err, os.Remove(path))
		}
	}
	return keptIn, err
}

// keepDamagedFiles links the files into a new subdirectory of dir, and adds the report.
func keepDamagedFiles(dir string, paths []string, report string) (keptIn string, err error) {
	if keptIn, err = makeDamagedDir(dir); err != nil {
		return "", err
	}
	for _, path := range paths {
		to := filepath.Join(keptIn, filepath.Base(path))
		if os.Link(path, to) != nil { // the file system may lack hard links
			err = errors.Join(err, copyFile(path, to))
		}
	}
	err = errors.Join(err, durable.ReplaceFile(filepath.Join(keptIn, damage.ReportFile), []byte(report)), syncDir(keptIn), syncDir(dir))
	if err != nil {
		return "", errors.Join(err, os.RemoveAll(keptIn))
	}
	return keptIn, nil
}

func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, durable.SyncFile(out), out.Close())
}

// writeNewCellFile writes st to a bbolt file under the temporary name. It writes the position last,
// so that a later salvage cannot take the root of an earlier transaction for a complete checkpoint.
func writeNewCellFile(dir string, st State, next uint64) (err error) {
	db, err := createNewCellFile(dir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	p := position{nodeID: st.NodeID, hlcBound: st.HLCBound, keyspaces: len(st.Keyspaces)}
	if err := db.Update(func(tx *bolt.Tx) error { return initCellFile(tx, p) }); err != nil {
		return err
	}
	c := checkpoint{db: db, set: newDirtySet(), enc: crdt.NewEncoder()}
	for name, ks := range st.Keyspaces {
		for cells := ks.Cells; len(cells) > 0; {
			if err := db.Update(func(tx *bolt.Tx) (err error) { cells, err = putSomeCells(tx, name, cells); return err }); err != nil {
				return err
			}
		}
		set := c.set.keyspace(name)
		maps.Insert(set.clock, ks.Clock.All())
		for d := range ks.Pending.All() {
			set.pending[d] = true
		}
		err := db.Update(func(tx *bolt.Tx) error {
			if slices.ContainsFunc(ks.Cells, (*crdt.Cell).Annotation) {
				if err := tx.Bucket(bucketMeta).Put(keyFormat, binary.LittleEndian.AppendUint32(nil, annotatedFormat)); err != nil {
					return err
				}
			}
			return c.writeClockAndPending(tx, name)
		})
		if err != nil {
			return err
		}
	}
	p.next = next
	return db.Update(func(tx *bolt.Tx) error { return putPosition(tx.Bucket(bucketMeta), p) })
}

// putSomeCells stores as many cells as one transaction may take, and returns the others.
func putSomeCells(tx *bolt.Tx, name string, cells []*crdt.Cell) (rest []*crdt.Cell, err error) {
	ks, t, err := keyspaceBucket(tx, name)
	if err != nil {
		return nil, err
	}
	bucket := ks.Bucket(bucketCells)
	bucket.FillPercent = denseFill
	w := bucketWriter{bucket: bucket, cursor: bucket.Cursor(), context: checksumContext(name, bucketCells), total: &t.cells}
	enc := crdt.NewEncoder()
	for size := 0; len(cells) > 0 && size < maxTxBytes; cells = cells[1:] {
		enc.Reset(make([]byte, 4))
		enc.Cell(cells[0])
		size += enc.Len()
		if err := w.put(dotKey(nil, cells[0].Dot), enc.Bytes()); err != nil {
			return nil, err
		}
	}
	return cells, putTotals(ks, name, t)
}
