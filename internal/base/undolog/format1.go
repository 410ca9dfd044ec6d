package undolog

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
)

// In format 1, which version 0.4 writes, a log is a bbolt file with one bucket. Its key "state"
// holds a checksum and a format1State as JSON. Each block is in a bucket of its own, under its
// number (8 bytes, big-endian). A block consists of a checksum, the time of its last record (8
// bytes) and the records. A checksum is the CRC-32C of the rest of the value.
const (
	format1Suffix = ".db"
	format1Header = 12
)

type format1State struct {
	Format      int
	First, Next uint64 // the blocks have the numbers [First, Next)
	Since       int64  // no change after this time is missing
	Reason      string // what happened at Since
	Whole       bool   // the keyspace had no writes before Since
	End         fingerprint
}

var errFormat1 = errors.New("the file of format 1 is damaged")

// migrate appends the log's file of format 1, if there is one, and deletes it. The log has
// segments of its own if an earlier migration was interrupted, or after a downgrade. The caller
// must hold l.fileMu.
func (l *Log) migrate() error {
	path := l.dir() + format1Suffix
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	switch err := viewFormat1(path, l.copyFormat1); {
	case errors.Is(err, errFormat1): // the replica's fingerprint will reveal the gap
		l.store.warn("cannot convert all of a keyspace's history to the new format", "history", l.name, "err", err)
	case err != nil:
		return fmt.Errorf("convert %s to the new format: %w", path, err)
	}
	for _, s := range l.segments {
		if err := l.store.syncFile(l.path(s.name())); err != nil && s.size > 0 {
			return err
		}
	}
	if l.saved && !l.store.opts.NoSync {
		if err := errors.Join(l.store.syncFile(l.path(stateFile)), durable.SyncDir(l.dir()), durable.SyncDir(l.store.opts.Dir)); err != nil {
			return err
		}
	}
	return os.Remove(path)
}

func viewFormat1(path string, read func(root *bbolt.Bucket) error) (err error) {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil { // bbolt panics on a corrupt page
			err = fmt.Errorf("%w: %v", errFormat1, p)
		}
	}()
	openFile := func(string, int, os.FileMode) (*os.File, error) { return file, nil }
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{ReadOnly: true, Timeout: time.Second, OpenFile: openFile})
	if err != nil {
		return fmt.Errorf("%w: %w", errFormat1, err)
	}
	defer db.Close()
	return db.View(func(tx *bbolt.Tx) error {
		if root := tx.Bucket([]byte("history")); root != nil {
			return read(root)
		}
		return errFormat1
	})
}

func intactFormat1(value []byte) bool {
	return len(value) >= format1Header && binary.BigEndian.Uint32(value) == crc32.Checksum(value[4:], castagnoli)
}

func (l *Log) copyFormat1(root *bbolt.Bucket) error {
	var old format1State
	if value := root.Get([]byte("state")); !intactFormat1(value) || json.Unmarshal(value[4:], &old) != nil || old.Format != 1 {
		return errFormat1
	}
	if !l.store.hasSpace() {
		return errLowSpace
	}
	copiedUntil := l.lastAt
	if len(l.segments) == 0 {
		l.begin(old.Since, old.Reason, old.Whole)
	} else if old.Since > l.lastAt {
		l.addGap(Gap{l.lastAt, old.Since, "the node had run another version"}, nil)
	}
	damaged := false
	for number := old.First; number < old.Next; number++ {
		records, err := format1Block(root, number)
		if err != nil {
			damaged = true
			continue
		}
		if damaged && len(records) > 0 {
			l.addGap(Gap{l.lastAt, records[0].at, reasonDamaged}, errFormat1)
			damaged = false
		}
		records = slices.DeleteFunc(records, func(r record) bool { return r.at < copiedUntil })
		if _, err := l.write(records, l.end); err != nil {
			return err
		}
		for len(l.segments) > 2 && !l.store.hasSpace() { // the copy must not fill the disk
			if _, err := l.dropFirst(); err != nil {
				return err
			}
		}
	}
	if damaged {
		return errFormat1
	}
	_, err := l.write(nil, old.End)
	return err
}

func format1Block(root *bbolt.Bucket, number uint64) (records []record, err error) {
	var block []byte
	if b := root.Bucket(binary.BigEndian.AppendUint64(nil, number)); b != nil {
		block = b.Get([]byte("records"))
	}
	if !intactFormat1(block) {
		return nil, errFormat1
	}
	var d crdt.Decoder
	length := func() (int, error) { return d.ArrayLen(math.MaxInt) }
	key := func() (string, error) { return d.Str(crdt.MaxKeyBytes) }
	for d.Reset(block[format1Header:]); d.Len() > 0 && err == nil; {
		r := record{at: read(&err, d.Int), flags: read(&err, d.Uint), delay: read(&err, d.Int), writer: crdt.Inc(read(&err, d.Uint))}
		for range read(&err, length) {
			r.removed = append(r.removed, read(&err, d.Cell))
		}
		for i := range read(&err, length) {
			if err == nil && i < len(r.removed) && d.Nil() { // an overwrite has the key of the removed cell
				r.added = append(r.added, cellID{r.removed[i].Key, read(&err, d.Dot)})
			} else {
				r.added = append(r.added, cellID{read(&err, key), read(&err, d.Dot)})
			}
		}
		records = append(records, r)
	}
	return records, err
}

// read calls decode unless *err is set already, and stores its error there.
func read[T any](err *error, decode func() (T, error)) (v T) {
	if *err == nil {
		v, *err = decode()
	}
	return v
}
