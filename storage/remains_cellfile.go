package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"sync/atomic"

	bolt "go.etcd.io/bbolt"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
)

// readCellFile adds the readable content of the bbolt file to r.
func (r *remains) readCellFile(ctx context.Context, dir string) (err error) {
	r.loss.WholeKeyspaces, r.incomplete = true, true // until all have been found
	db, err := openCellFile(dir, true)
	if errors.Is(err, ErrDamaged) || errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	data, err := mapFile(db.Path())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unmapFile(data)) }()
	pageSize := db.Info().PageSize
	w := pageWalk{pageCheck{data: data, pageSize: uint64(pageSize), seen: make([]atomic.Bool, len(data)/pageSize)}}

	var root uint64
	var p position
	err = catchFaults(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) (err error) {
			root = uint64(tx.Cursor().Bucket().Root())
			p, err = readPosition(tx)
			return err
		})
	})
	if err != nil && (!errors.Is(err, ErrDamaged) || errors.Is(err, ErrFormat)) {
		return err
	}
	r.nodeID, r.next, r.hlcBound = p.nodeID, p.next, p.hlcBound

	var keyspaces []byte
	w.tree(root, nil, func(key, value []byte) {
		if bytes.Equal(key, bucketKeyspaces) {
			keyspaces = value
		}
	})
	complete := p.next != 0
	w.bucket(keyspaces, func(name, bucket []byte) {
		if name == nil || ctx.Err() != nil || !r.readKeyspace(&w, string(name), bucket) {
			complete = false
		}
	})
	r.incomplete = !complete || len(r.keyspaces) < p.keyspaces
	r.loss.WholeKeyspaces = r.incomplete
	return ctx.Err()
}

// readKeyspace adds the readable content of a keyspace's bucket to r. It reports false if
// there is none, in which case the name may be damaged too.
func (r *remains) readKeyspace(w *pageWalk, name string, bucket []byte) bool {
	parts := make(map[string][]byte)
	w.bucket(bucket, func(key, value []byte) { parts[string(key)] = value })
	want, hasTotals := parseTotals(name, parts[string(keyTotals)])

	ks := newKeyspaceRemains()
	var got totals
	var loss damage.Keyspace
	// Cells are sorted by dot, so an unreadable one lies between its readable neighbors.
	var last crdt.Dot
	sum := checksumContext(name, bucketCells)
	w.bucket(parts[string(bucketCells)], func(key, value []byte) {
		open := len(ks.gaps) > 0 && ks.gaps[len(ks.gaps)-1].before == lastDot
		_, intact := verifyChecksum(sum, key, value)
		c, err := decodeCell(value[min(4, len(value)):])
		if !intact || err != nil {
			if err == nil && len(loss.Keys) < damage.MaxKeys {
				loss.Keys = append(loss.Keys, c.Key)
			}
			if !open {
				ks.gaps = append(ks.gaps, dotRange{last, lastDot})
			}
			return
		}
		if open {
			ks.gaps[len(ks.gaps)-1].before = c.Dot
		}
		got.cells.add(elementHash(key, value))
		ks.cells[c.Dot], last = c, c.Dot
	})
	dec := crdt.NewDecoder()
	w.bucket(parts[string(bucketClock)], func(key, value []byte) {
		if body, ok := verifyChecksum(checksumContext(name, bucketClock), key, value); ok {
			dec.Reset(body)
			if inc, entry, err := dec.Entry(); err == nil {
				got.clock.add(elementHash(key, value))
				ks.clock.Set(inc, entry)
			}
		}
	})
	w.bucket(parts[string(bucketPending)], func(key, value []byte) {
		if _, ok := verifyChecksum(checksumContext(name, bucketPending), key, value); ok && len(key) == 16 {
			got.pending.add(elementHash(key, value))
			ks.pending[keyDot(key)] = struct{}{}
		}
	})

	switch {
	case !hasTotals && got == (totals{}):
		return false
	case hasTotals && got == want:
		ks.gaps = nil
	default:
		if loss.Values = int(want.cells.count - got.cells.count); !hasTotals || loss.Values < 0 {
			loss.Values = -1
		}
		if lostAnywhere := got.cells != want.cells && len(ks.gaps) == 0; lostAnywhere || !hasTotals {
			ks.gaps = []dotRange{{before: lastDot}}
		}
		r.loss.Keyspaces[name] = loss
	}
	r.keyspaces[name] = ks
	return true
}

// A pageWalk reads the B+trees of a damaged bbolt file. Its methods call visit for each element
// in key order, and with a nil key and value wherever elements may be missing.
//
// It follows only pointers that look right, and does not search the rest of the file, because
// free pages hold deleted values with valid checksums.
type pageWalk struct{ pages pageCheck }

// bucket walks a nested bucket, given its value in the parent bucket.
func (w *pageWalk) bucket(header []byte, visit func(key, value []byte)) {
	if len(header) >= bucketHeaderSize && binary.NativeEndian.Uint64(header) != 0 {
		w.tree(binary.NativeEndian.Uint64(header), nil, visit)
		return
	}
	if len(header) >= bucketHeaderSize+pageHeaderSize {
		if p, err := w.pages.parse(0, header[bucketHeaderSize:]); err == nil {
			w.leaf(p, visit)
			return
		}
	}
	visit(nil, nil)
}

// tree walks the subtree at page id, whose first key must be first unless that is nil. It
// terminates because pageCheck.page returns each page only once.
func (w *pageWalk) tree(id uint64, first []byte, visit func(key, value []byte)) {
	var p page
	err := catchFaults("", func() (err error) {
		p, err = w.pages.page(id)
		p.bytes = bytes.Clone(p.bytes) // so that an unreadable sector faults here
		return err
	})
	switch {
	case err != nil, first != nil && !bytes.Equal(p.firstKey(), first):
		visit(nil, nil)
	case p.flags == branchPage:
		for i := range p.count {
			if key, child, ok := p.branchElement(i); ok {
				w.tree(child, key, visit)
			} else {
				visit(nil, nil)
			}
		}
		if !p.countIsPlausible() {
			visit(nil, nil)
		}
	default:
		w.leaf(p, visit)
	}
}

func (w *pageWalk) leaf(p page, visit func(key, value []byte)) {
	for i := range p.count {
		_, key, value, _ := p.leafElement(i)
		visit(key, value)
	}
	if !p.countIsPlausible() {
		visit(nil, nil)
	}
}

// firstKey returns nil if p has no readable first key.
func (p page) firstKey() (key []byte) {
	switch {
	case p.count == 0:
	case p.flags == branchPage:
		key, _, _ = p.branchElement(0)
	default:
		_, key, _, _ = p.leafElement(0)
	}
	return key
}

// countIsPlausible reports whether the first key directly follows the elements, as bbolt writes it.
func (p page) countIsPlausible() bool {
	offset := pageHeaderSize // of the first element's key offset
	if p.flags != branchPage {
		offset += 4
	}
	return p.count == 0 || int(binary.NativeEndian.Uint32(p.bytes[offset:])) == p.count*pageElementSize
}
