package transfer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/internal/backup/bulk"
	"github.com/meshkv/meshkv/internal/format/display"
)

// An etcd snapshot is a bbolt database file followed by its SHA-256. The bucket "key"
// holds every change. Each bucket key is a revision (8 bytes), '_', the index within
// the transaction (8 bytes), and a trailing 't' for a deletion. Each value is a
// KeyValue protobuf message. See server/storage/mvcc and api/mvccpb/kv.proto in etcd.

// bboltMagic follows the header of a bbolt file's first page, in the byte order of the
// machine that wrote it.
const bboltMagic = 0xED0CDAED

const bboltHeaderSize = 16

func isSnapshot(prefix []byte) bool {
	return len(prefix) > bboltHeaderSize+4 && (binary.LittleEndian.Uint32(prefix[bboltHeaderSize:]) == bboltMagic || binary.BigEndian.Uint32(prefix[bboltHeaderSize:]) == bboltMagic)
}

// convertEtcdSnapshot converts an etcd snapshot into a temporary file of export lines.
// It closes f.
func (t *Client) convertEtcdSnapshot(f *os.File) (*os.File, error) {
	if err := checkSnapshot(f); err != nil {
		return nil, closeWithError(err, f)
	}
	db, err := bbolt.Open(f.Name(), 0, &bbolt.Options{ReadOnly: true, OpenFile: func(string, int, os.FileMode) (*os.File, error) { return f, nil }})
	if err != nil {
		return nil, closeWithError(fmt.Errorf("cannot open the etcd snapshot: %w", err), f)
	}
	defer db.Close() // also closes f
	return bulk.Spool(func(w io.Writer) error {
		return db.View(func(tx *bbolt.Tx) error {
			leased, err := writeLatestKeys(tx, w)
			if leased > 0 {
				t.Notef("skipped keys that were attached to a lease: %s", display.Thousands(leased))
			}
			return err
		})
	})
}

// checkSnapshot verifies a snapshot's checksum. A corrupt database must not be opened,
// because reading it can crash the process.
func checkSnapshot(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	size := info.Size() - sha256.Size
	if info.Size()%512 != sha256.Size {
		return errors.New("the etcd database has no checksum or is truncated; create a snapshot with 'etcdctl snapshot save'")
	}
	sum, want := sha256.New(), make([]byte, sha256.Size)
	if _, err := io.Copy(sum, io.NewSectionReader(f, 0, size)); err != nil {
		return err
	}
	if _, err := f.ReadAt(want, size); err != nil {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return errors.New("the etcd snapshot is corrupt: it does not match its checksum")
	}
	return nil
}

// writeLatestKeys writes the keys as of the snapshot's last revision to w. It skips
// keys that are attached to a lease, and returns their number.
func writeLatestKeys(tx *bbolt.Tx, w io.Writer) (leased int, err error) {
	changes := tx.Bucket([]byte("key"))
	if changes == nil {
		return 0, errors.New("the file is a bbolt database, but not an etcd snapshot")
	}
	seen := make(map[string]struct{})
	c := changes.Cursor()
	for revision, value := c.Last(); revision != nil; revision, value = c.Prev() { // iterate backwards, to see each key's newest change first
		kv, err := parseKeyValue(value)
		if err != nil {
			return 0, fmt.Errorf("the etcd snapshot is corrupt at revision %x: %w", revision, err)
		}
		if _, older := seen[string(kv.key)]; older {
			continue
		}
		seen[string(kv.key)] = struct{}{}
		switch deleted := len(revision) == 18 && revision[17] == 't'; {
		case deleted:
		case kv.lease != 0:
			leased++
		default:
			if err := display.WriteJSON(w, putLine{Key: kv.key, Value: append([]byte{}, kv.value...)}); err != nil {
				return 0, err
			}
		}
	}
	return leased, nil
}

// An etcdKeyValue holds the fields of etcd's KeyValue message that an import needs.
type etcdKeyValue struct {
	key, value []byte
	lease      uint64
}

var errKeyValue = errors.New("invalid etcd KeyValue message")

// parseKeyValue decodes a KeyValue protobuf message. Each field is a varint tag (field
// number << 3 | wire type) followed by its value.
func parseKeyValue(b []byte) (kv etcdKeyValue, err error) {
	for len(b) > 0 {
		tag, n := binary.Uvarint(b)
		if n <= 0 {
			return kv, errKeyValue
		}
		b = b[n:]
		number, n := binary.Uvarint(b) // the value of a varint field, or the length of a bytes field
		if n <= 0 {
			return kv, errKeyValue
		}
		b = b[n:]
		switch tag & 7 {
		case 0:
			if tag>>3 == 6 {
				kv.lease = number
			}
		case 2:
			if number > uint64(len(b)) {
				return kv, errKeyValue
			}
			switch tag >> 3 {
			case 1:
				kv.key = b[:number]
			case 5:
				kv.value = b[:number]
			}
			b = b[number:]
		default:
			return kv, errKeyValue
		}
	}
	return kv, nil
}
