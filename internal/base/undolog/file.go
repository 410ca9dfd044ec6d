package undolog

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"runtime/debug"
	"time"

	"go.etcd.io/bbolt"
)

// The file has one bucket. The key "state" holds a checksum and a state as JSON. Each block is
// under its number (8 bytes, big-endian), in a bucket of its own, so that bbolt never rewrites
// it along with a neighbor. A block consists of a checksum, the time of its last record (8
// bytes) and the records. A checksum is the CRC-32C of the rest of the value.
const (
	format      = 1
	blockHeader = 12

	rootKey  = "history"
	stateKey = "state"
	blockKey = "records"
)

// A state describes the blocks of a log.
type state struct {
	Format      int
	First, Next uint64      // the blocks have the numbers [First, Next)
	Bytes       int64       // their estimated size in the file
	Expires     int64       // the time of the last record of the first block
	Since       int64       // no change after this time is missing
	Reason      string      // what happened at Since
	Whole       bool        // the keyspace had no writes before Since
	End         fingerprint // the replica after the last record
}

var errDamaged = errors.New("checksum mismatch or missing block")

func checksum(value []byte) uint32 {
	return crc32.Checksum(value[4:], crc32.MakeTable(crc32.Castagnoli))
}

func withChecksum(value []byte) []byte {
	binary.BigEndian.PutUint32(value, checksum(value))
	return value
}

func intact(value []byte) bool {
	return len(value) >= blockHeader && binary.BigEndian.Uint32(value) == checksum(value)
}

func keyOf(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

// blockIn returns the block with the given number, or nil. It is valid during the transaction.
func blockIn(root *bbolt.Bucket, number uint64) []byte {
	if b := root.Bucket(keyOf(number)); b != nil {
		return b.Get([]byte(blockKey))
	}
	return nil
}

// cost estimates the space that a block takes in the file, with bbolt's overhead.
func cost(data []byte) int64 { return int64(len(data) + min(len(data)+128, 4096)) }

// transact runs fn in a transaction. It opens the file each time, so that a log holds neither a
// file descriptor nor mapped memory. The caller holds store.fileMu.
func (l *Log) transact(write bool, fn func(root *bbolt.Bucket) error) (err error) {
	var file *os.File
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil { // bbolt panics on a corrupt page
			file.Close()
			err = fmt.Errorf("corrupt page: %v", p)
		}
	}()
	noSync := l.store.opts.NoSync
	db, err := bbolt.Open(l.store.path(l.name), 0o600, &bbolt.Options{
		ReadOnly: !write, NoSync: noSync, NoGrowSync: noSync, Timeout: time.Second,
		OpenFile: func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
			file, err = os.OpenFile(name, flag, mode)
			return file, err
		},
	})
	if err != nil {
		return err
	}
	defer db.Close()
	if !write {
		return db.View(func(tx *bbolt.Tx) error {
			if root := tx.Bucket([]byte(rootKey)); root != nil {
				return fn(root)
			}
			return errDamaged
		})
	}
	return db.Update(func(tx *bbolt.Tx) error {
		root, err := tx.CreateBucketIfNotExists([]byte(rootKey))
		if err != nil {
			return err
		}
		return fn(root)
	})
}

// load continues the log's file if it ends with the state in which the replica was opened.
func (l *Log) load() {
	if !l.store.Exists(l.name) {
		return
	}
	var stored state
	err := l.transact(false, func(root *bbolt.Bucket) error {
		if value := root.Get([]byte(stateKey)); intact(value) {
			return json.Unmarshal(value[4:], &stored)
		}
		return errDamaged
	})
	switch {
	case err != nil:
		l.restart(l.state.Since, "its file was found damaged", err)
	case stored.Format != format:
		l.restart(l.state.Since, "its file was found in an unknown format", nil)
	case stored.End != l.state.End:
		l.restart(l.state.Since, "the node resumed after a crash or a rebuild, which left a gap", nil)
	default:
		l.state, l.saved = stored, true
		l.measure()
	}
}

// restart discards all records because of a gap, which has ended at the time since.
func (l *Log) restart(since int64, reason string, cause error) {
	if err := os.Remove(l.store.path(l.name)); !errors.Is(err, fs.ErrNotExist) {
		cause = errors.Join(cause, err)
	}
	if reason != l.state.Reason || l.saved { // do not repeat the warning while the cause lasts
		l.store.opts.Logger.Warn("the history of a keyspace has a gap, so this node has discarded the part before it", "history", l.name, "reason", reason, "err", cause)
	}
	l.state = state{First: l.state.Next, Next: l.state.Next, Since: since, Reason: reason}
	l.saved, l.size = false, 0
}

func (l *Log) measure() {
	if info, err := os.Stat(l.store.path(l.name)); err == nil {
		l.size = info.Size()
	}
}

// flush writes the queued records, and trims the log. The caller holds store.fileMu.
func (l *Log) flush() {
	s := l.store
	if s.lookup(l.name) != l {
		return
	}
	if !l.loaded {
		l.load()
		l.loaded = true
	}
	blocks, end, dropped := l.take()
	defer s.release(blocks)
	now, limit := s.opts.Now().UnixMilli(), s.limit(l.state.Bytes)
	cutoff := now - l.retention.Load()
	switch {
	case limit == 0:
		l.restart(now, "the disk was last found nearly full, which left a gap", nil)
		return
	case dropped:
		l.restart(now, "the disk was too slow for the writes, which left a gap", nil)
	case l.saved && len(blocks) == 0 && end == l.state.End && !l.state.exceeds(limit, cutoff):
		return
	}
	next := l.state
	next.Format, next.End = format, end
	write := func(root *bbolt.Bucket) error { return next.write(root, blocks, limit, cutoff) }
	err := os.MkdirAll(s.opts.Dir, 0o700)
	if err == nil {
		err = l.transact(true, write)
	}
	if err == nil && next.First == next.Next && l.state.First < l.state.Next {
		// bbolt never shrinks a file, so replace one that has become empty.
		if blocks, err = nil, os.Remove(s.path(l.name)); err == nil {
			err = l.transact(true, write)
		}
	}
	if err != nil {
		l.restart(now, "a write to its file failed, which left a gap", err)
		return
	}
	l.state, l.saved = next, true
	l.measure()
}

// exceeds reports whether the first block is beyond the size limit, or older than cutoff.
func (st *state) exceeds(limit, cutoff int64) bool {
	return st.First < st.Next && (st.Bytes > limit || st.Expires < cutoff)
}

// write appends blocks, deletes the oldest blocks that exceed the limits, and stores st.
func (st *state) write(root *bbolt.Bucket, blocks []block, limit, cutoff int64) error {
	for _, b := range blocks {
		binary.BigEndian.PutUint64(b.data[4:], uint64(b.lastAt))
		bucket, err := root.CreateBucket(keyOf(st.Next))
		if err != nil {
			return err
		}
		if err := bucket.Put([]byte(blockKey), withChecksum(b.data)); err != nil {
			return err
		}
		st.Next, st.Bytes = st.Next+1, st.Bytes+cost(b.data)
	}
	for ; st.First < st.Next; st.First++ {
		data := blockIn(root, st.First)
		if len(data) < blockHeader {
			return errDamaged
		}
		if st.Expires = int64(binary.BigEndian.Uint64(data[4:])); !st.exceeds(limit, cutoff) {
			break
		}
		st.Since, st.Whole, st.Reason = st.Expires, false, "the last change that has aged out was made"
		if st.Bytes > limit {
			st.Reason = "the last change that was dropped for the size limit was made"
		}
		st.Bytes -= cost(data)
		if err := root.DeleteBucket(keyOf(st.First)); err != nil {
			return err
		}
	}
	value, err := json.Marshal(st)
	if err != nil {
		return err
	}
	return root.Put([]byte(stateKey), withChecksum(append(make([]byte, 4), value...)))
}

// readBytes is about how much of the file one call of read decodes.
const readBytes = 1 << 20

// read returns the records of some blocks before the block with the number end, newest block
// first. It returns no blocks once it has reached the start of the log, which st describes.
func (l *Log) read(end uint64) (blocks [][]record, st state) {
	l.store.fileMu.Lock()
	defer l.store.fileMu.Unlock()
	if end <= l.state.First || l.store.lookup(l.name) != l {
		return nil, l.state
	}
	err := l.transact(false, func(root *bbolt.Bucket) error {
		for size := 0; end > l.state.First && size < readBytes; end-- {
			data := blockIn(root, end-1)
			if !intact(data) {
				return errDamaged
			}
			records, err := decodeRecords(data[blockHeader:])
			if err != nil {
				return err
			}
			blocks, size = append(blocks, records), size+len(data)
		}
		return nil
	})
	if err != nil {
		l.restart(l.store.opts.Now().UnixMilli(), "its file was found damaged", err)
		return nil, l.state
	}
	return blocks, l.state
}
