package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/durable"
	"github.com/meshkv/meshkv/internal/base/failpoint"
	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// File names in the data directory. The package documentation describes the layout of
// the bbolt file.
const (
	cellFileName    = "meshkv.db"
	newCellFileName = "meshkv.db.new"
)

var (
	bucketMeta      = []byte("meta")
	bucketKeyspaces = []byte("keyspaces")
	bucketCells     = []byte("cells")
	bucketClock     = []byte("clock")
	bucketPending   = []byte("pending")

	keyFormat   = []byte("format")
	keyPosition = []byte("position")
	keyTotals   = []byte("totals")
)

// A position is the checkpoint metadata in the bbolt file. It records how much of the
// log the file already contains.
type position struct {
	nodeID    string
	next      uint64 // sequence number of the first log record that must be replayed
	hlcBound  crdt.HLC
	keyspaces int
}

// totals holds the element count and the wrapping sum of element hashes for each of a
// keyspace's three buckets. Load recomputes the totals to detect missing elements,
// which per-element checksums would not reveal.
type totals struct{ cells, clock, pending total }

type total struct{ count, sum uint64 }

func (t *total) add(h uint64) { t.count, t.sum = t.count+1, t.sum+h }
func (t *total) sub(h uint64) { t.count, t.sum = t.count-1, t.sum-h }

// merge adds the total of a disjoint subset of the elements.
func (t *total) merge(o total) { t.count, t.sum = t.count+o.count, t.sum+o.sum }

// elementHash hashes a stored key and value. It uses only the value's first 4 bytes,
// which are its checksum.
func elementHash(key, value []byte) uint64 {
	h := uint64(binary.LittleEndian.Uint32(value))
	for ; len(key) >= 8; key = key[8:] {
		h = (h ^ binary.BigEndian.Uint64(key)) * 0x9e3779b97f4a7c15
		h ^= h >> 32
	}
	return h * 0xff51afd7ed558ccd
}

func dotKey(b []byte, d crdt.Dot) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(d.Inc))
	return binary.BigEndian.AppendUint64(b, d.Seq)
}

func keyDot(k []byte) crdt.Dot {
	return crdt.Dot{Inc: crdt.Inc(binary.BigEndian.Uint64(k)), Seq: binary.BigEndian.Uint64(k[8:])}
}

func incKey(b []byte, inc crdt.Inc) []byte { return binary.BigEndian.AppendUint64(b, uint64(inc)) }

// checksumContext returns the checksum seed for a keyspace and bucket, so that an
// element that ends up in the wrong bucket fails verification.
func checksumContext(keyspace string, bucket []byte) uint32 {
	return crc32.Update(checksum([]byte(keyspace)), castagnoli, bucket)
}

func elementChecksum(context uint32, key, body []byte) uint32 {
	return crc32.Update(crc32.Update(context, castagnoli, key), castagnoli, body)
}

// putChecksum writes the checksum into the first 4 bytes of value, which are reserved
// for it.
func putChecksum(context uint32, key, value []byte) {
	binary.LittleEndian.PutUint32(value, elementChecksum(context, key, value[4:]))
}

// verifyChecksum verifies value and returns it without the checksum prefix.
func verifyChecksum(context uint32, key, value []byte) (body []byte, ok bool) {
	if len(value) < 4 || binary.LittleEndian.Uint32(value) != elementChecksum(context, key, value[4:]) {
		return nil, false
	}
	return value[4:], true
}

// openCellFile opens the bbolt file. Opening it for writing walks all pages to rebuild
// the freelist, and a damaged page can then crash the process. Callers must therefore
// first open it read-only and run checkPages, unless they have just written or copied
// the whole file.
func openCellFile(dir string, readOnly bool) (*bolt.DB, error) {
	path := filepath.Join(dir, cellFileName)
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 { // bbolt would silently initialize an empty file
		return nil, &DamageError{File: path, Reason: "the file is empty"}
	}
	var (
		db     *bolt.DB
		opened *os.File
	)
	options := cellFileOptions(dir)
	options.Timeout = time.Second // should never wait: the directory lock excludes other processes
	options.ReadOnly = readOnly
	options.OpenFile = func(name string, flag int, mode os.FileMode) (f *os.File, err error) {
		opened, err = os.OpenFile(name, flag, mode)
		return opened, err
	}
	err = catchFaults(path, func() (err error) {
		db, err = bolt.Open(path, 0o600, options)
		return err
	})
	if err == nil {
		return db, nil
	}
	if opened != nil { // a panic in bolt.Open leaves the file open and locked
		_ = unlock(opened) // unlock explicitly, because the memory mapping would keep the lock after Close
		_ = opened.Close()
	}
	if errors.Is(err, ErrDamaged) {
		return nil, err
	}
	if opened != nil && info.Size() < 2*int64(os.Getpagesize()) { // bbolt has no error value for this
		return nil, &DamageError{File: path, Reason: "the file is truncated: it is shorter than its meta pages", Cause: err}
	}
	for _, damage := range []error{bolterrors.ErrInvalid, bolterrors.ErrVersionMismatch, bolterrors.ErrChecksum} {
		if errors.Is(err, damage) {
			return nil, &DamageError{File: path, Reason: err.Error(), Cause: err}
		}
	}
	return nil, fmt.Errorf("open %s: %w", path, err)
}

// openForCheckpoints opens the bbolt file for writing, and returns its page usage.
func openForCheckpoints(dir string) (*bolt.DB, pageUsage, error) {
	db, err := openCellFile(dir, false)
	if err != nil {
		return nil, pageUsage{}, err
	}
	pages, err := settle(db)
	if err != nil {
		return nil, pageUsage{}, errors.Join(err, db.Close())
	}
	return db, pages, nil
}

// catchFaults runs fn, which reads memory-mapped pages that may be corrupt, and
// converts a panic or memory fault into a DamageError.
func catchFaults(path string, fn func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = &DamageError{File: path, Reason: fmt.Sprintf("malformed page in the database file: %v", r)}
		}
	}()
	return fn()
}

// createNewCellFile creates an empty bbolt file under the temporary name.
func createNewCellFile(dir string) (*bolt.DB, error) {
	if err := removeNewCellFile(dir); err != nil {
		return nil, err
	}
	return bolt.Open(filepath.Join(dir, newCellFileName), 0o600, cellFileOptions(dir))
}

func cellFileOptions(dir string) *bolt.Options {
	simulated := durable.Simulated(dir)
	return &bolt.Options{NoFreelistSync: true, FreelistType: bolt.FreelistMapType, NoSync: simulated, NoGrowSync: simulated}
}

// commitTx is tx.Commit, subject to the faults of a simulated disk.
func commitTx(tx *bolt.Tx) error {
	if err := durable.SimulateSync(tx.DB().Path()); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

// removeNewCellFile removes the file with the temporary name, if it exists.
func removeNewCellFile(dir string) error {
	if err := os.Remove(filepath.Join(dir, newCellFileName)); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// createCellFile creates the bbolt file of an empty store. It writes a temporary file
// and renames it once it is complete.
func createCellFile(dir, nodeID string, next uint64) error {
	db, err := createNewCellFile(dir)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error { return initCellFile(tx, position{nodeID: nodeID, next: next}) })
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	return installNewCellFile(dir)
}

// initCellFile creates the top-level buckets of a new bbolt file.
func initCellFile(tx *bolt.Tx, p position) error {
	if _, err := tx.CreateBucket(bucketKeyspaces); err != nil {
		return err
	}
	meta, err := tx.CreateBucket(bucketMeta)
	if err != nil {
		return err
	}
	if err := meta.Put(keyFormat, binary.LittleEndian.AppendUint32(nil, formatVersion)); err != nil {
		return err
	}
	return putPosition(meta, p)
}

// installNewCellFile gives the closed file with the temporary name its final name.
func installNewCellFile(dir string) error {
	failpoint.Hit("storage.cells.before-rename")
	if err := os.Rename(filepath.Join(dir, newCellFileName), filepath.Join(dir, cellFileName)); err != nil {
		return err
	}
	failpoint.Hit("storage.cells.after-rename")
	return syncDir(dir)
}

// putPosition stores p as the array [node ID, next, HLC bound, number of keyspaces].
func putPosition(meta *bolt.Bucket, p position) error {
	e := crdt.NewEncoder()
	e.Reset(make([]byte, 4))
	e.ArrayLen(4)
	e.Str(p.nodeID)
	e.Uint(p.next)
	e.Uint(uint64(p.hlcBound))
	e.Uint(uint64(p.keyspaces))
	v := e.Bytes()
	putChecksum(checksumContext("", bucketMeta), keyPosition, v)
	return meta.Put(keyPosition, v)
}

func readPosition(tx *bolt.Tx) (position, error) {
	meta := tx.Bucket(bucketMeta)
	if meta == nil {
		return position{}, &DamageError{File: tx.DB().Path(), Reason: "the database file is corrupt: it has no meta bucket"}
	}
	return parsePosition(tx.DB().Path(), meta.Get(keyFormat), meta.Get(keyPosition))
}

// parsePosition decodes the two values of the meta bucket of the file at path.
func parsePosition(path string, format, value []byte) (p position, err error) {
	damage := func(reason string) (position, error) {
		return position{}, &DamageError{File: path, Reason: reason}
	}
	if len(format) != 4 || binary.LittleEndian.Uint32(format) == 0 {
		return damage("the database file is corrupt: it has no format version")
	} else if v := binary.LittleEndian.Uint32(format); v != formatVersion && v != annotatedFormat {
		return position{}, &DamageError{File: path, Cause: ErrFormat,
			Reason: fmt.Sprintf("format version %d is not supported; this version of meshkv reads format versions up to %d", v, annotatedFormat)}
	}
	body, ok := verifyChecksum(checksumContext("", bucketMeta), keyPosition, value)
	if !ok {
		return damage("corrupt database file: the checkpoint position fails its checksum")
	}
	d := crdt.NewDecoder()
	d.Reset(body)
	if _, err := arrayHeader(d, 4); err != nil {
		return damage("corrupt database file: malformed checkpoint position")
	}
	var e1, e2, e3, e4 error
	var hlc, keyspaces uint64
	p.nodeID, e1 = d.Str(nodeIDBytes)
	p.next, e2 = d.Uint()
	hlc, e3 = d.Uint()
	keyspaces, e4 = d.Uint()
	if errors.Join(e1, e2, e3, e4) != nil {
		return damage("corrupt database file: malformed checkpoint position")
	}
	p.hlcBound, p.keyspaces = crdt.HLC(hlc), int(keyspaces)
	return p, nil
}

// putTotals stores t in the keyspace's bucket.
func putTotals(ks *bolt.Bucket, name string, t totals) error {
	v := make([]byte, 4, 4+6*8)
	for _, one := range []total{t.cells, t.clock, t.pending} {
		v = binary.LittleEndian.AppendUint64(v, one.count)
		v = binary.LittleEndian.AppendUint64(v, one.sum)
	}
	putChecksum(checksumContext(name, keyTotals), keyTotals, v)
	return ks.Put(keyTotals, v)
}

func readTotals(ks *bolt.Bucket, name string) (t totals, ok bool) {
	return parseTotals(name, ks.Get(keyTotals))
}

func parseTotals(name string, value []byte) (t totals, ok bool) {
	body, ok := verifyChecksum(checksumContext(name, keyTotals), keyTotals, value)
	if !ok || len(body) < 6*8 {
		return t, false
	}
	for _, one := range []*total{&t.cells, &t.clock, &t.pending} {
		one.count = binary.LittleEndian.Uint64(body)
		one.sum = binary.LittleEndian.Uint64(body[8:])
		body = body[16:]
	}
	return t, true
}
