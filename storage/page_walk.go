package storage

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
)

// A pageWalk reads the B+trees of a damaged bbolt file. Its methods call visit for each element
// in key order, and with a nil key and value wherever elements may be missing.
// It follows only pointers that look right.
type pageWalk struct{ pages pageCheck }

func newPageWalk(data []byte, root treeRoot) *pageWalk {
	return &pageWalk{pageCheck{data: data, pageSize: root.pageSize, seen: make([]atomic.Bool, uint64(len(data))/root.pageSize)}}
}

// root reads the file's root page. It returns the header of the bucket of keyspaces even if it cannot
// read the position.
func (w *pageWalk) root(id uint64) (p position, keyspaces []byte, err error) {
	buckets, meta := make(map[string][]byte), make(map[string][]byte)
	w.tree(id, nil, func(key, value []byte) { buckets[string(key)] = value })
	w.bucket(buckets[string(bucketMeta)], func(key, value []byte) { meta[string(key)] = value })
	p, err = parsePosition(cellFileName, meta[string(keyFormat)], meta[string(keyPosition)])
	return p, buckets[string(bucketKeyspaces)], err
}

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
