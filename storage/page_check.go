package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	bolt "go.etcd.io/bbolt"
)

// The page layout of a bbolt file (see bbolt's internal/common/page.go), in native byte
// order:
//
//	page    id u64, flags u16, count u16, overflow u32; then count elements of
//	        16 bytes; then their keys and values
//	branch  key offset from the element u32, key length u32, child page u64
//	leaf    flags u32, key offset u32, key length u32, value length u32
//	bucket  the value of a leaf element with the bucket flag: root page u64,
//	        sequence u64; if the root is 0, a leaf page follows inline
const (
	pageHeaderSize   = 16
	pageElementSize  = 16
	bucketHeaderSize = 16

	branchPage    = 1 // page flags
	leafPage      = 2
	bucketElement = 1 // leaf element flag

	firstTreePage = 2  // pages 0 and 1 are the meta pages
	maxPageDepth  = 64 // includes nested buckets; a full tree of 10 levels would fill any disk
)

// checkPages verifies the B+tree structure of all buckets, so that the file can safely
// be opened for writing. Without a synced freelist, bbolt rebuilds it by walking all
// pages (DB.freepages) in a separate goroutine, where a panic or memory fault caused by
// a damaged page cannot be recovered.
//
// checkPages rejects everything that would crash that walk. Each page must lie within
// the file, contain its own ID, be a branch or a leaf, and be referenced exactly once,
// including its overflow pages. Keys must ascend, and a child's keys must lie between
// the adjacent keys of its parent. It also checks two invariants that bbolt would not
// notice, but whose violation makes the next write free pages that are in use: a parent
// must contain each child's first key, by which bbolt later finds the child, and an
// inline page must have ID 0.
//
// One risk remains: Tx.Commit also rebuilds the freelist after a failed write. The
// process therefore crashes if pages are damaged after this check and a write fails as
// well. bbolt has no option to prevent that, and checking the pages before each commit
// would cost more than the commit.
//
// A synced freelist, which meshkv never writes, is not checked, because bbolt reads it
// in the caller's goroutine.
func checkPages(ctx context.Context, db *bolt.DB) error {
	return catchFaults(db.Path(), func() error {
		return db.View(func(tx *bolt.Tx) (err error) {
			data, err := mapFile(db.Path())
			if err != nil {
				return fmt.Errorf("memory-map the file %s: %w", db.Path(), err)
			}
			defer func() { err = errors.Join(err, unmapFile(data)) }()
			pageSize := db.Info().PageSize
			if tx.Size() < 0 || tx.Size() > int64(len(data)) {
				return &DamageError{File: db.Path(), Reason: "the file is truncated: it is shorter than its pages require"}
			}
			c := pageCheck{
				path: db.Path(), data: data, pageSize: uint64(pageSize),
				seen:    make([]atomic.Bool, tx.Size()/int64(pageSize)),
				helpers: make(chan struct{}, runtime.GOMAXPROCS(0)),
			}
			return c.run(ctx, uint64(tx.Cursor().Bucket().Root()))
		})
	})
}

// A pageCheck holds the state of one checkPages run.
type pageCheck struct {
	path     string
	data     []byte // the memory-mapped file
	pageSize uint64
	seen     []atomic.Bool // by page ID, up to the high-water mark: whether the page has been referenced

	helpers chan struct{} // semaphore that limits the number of helper goroutines
	work    sync.WaitGroup
	cancel  context.CancelCauseFunc // called with the first error of a helper goroutine
}

// A page is a bbolt page including its overflow pages, or a page stored inline in a
// leaf.
type page struct {
	id    uint64 // for an inline page, the ID of the containing page
	flags uint16
	count int
	bytes []byte
}

// A keyRange is the constraint that a parent page places on the keys of a child.
type keyRange struct {
	first []byte // the required first key; nil for a bucket's root, which may be empty
	limit []byte // exclusive upper bound; nil means unbounded
}

func (c *pageCheck) damage(id uint64, reason string) error {
	return &DamageError{File: c.path, Reason: fmt.Sprintf("page %d: %s", id, reason)}
}

// run verifies the bucket whose root is page id. It walks branches on up to GOMAXPROCS
// goroutines, because most of the time is spent waiting for uncached pages.
func (c *pageCheck) run(ctx context.Context, id uint64) error {
	ctx, c.cancel = context.WithCancelCause(ctx)
	defer c.cancel(nil)
	err := func() error {
		defer c.work.Wait() // deferred, because a memory fault can make the walk panic
		return c.tree(ctx, id, keyRange{}, 0)
	}()
	if err == nil {
		err = context.Cause(ctx)
	}
	return err
}

// tree verifies the subtree rooted at page id. The walk terminates because no page may
// be visited twice.
func (c *pageCheck) tree(ctx context.Context, id uint64, keys keyRange, depth int) error {
	p, err := c.page(id)
	if err != nil {
		return err
	}
	switch {
	case depth > maxPageDepth:
		return c.damage(id, "corrupt database file: the page is nested too deep in the tree")
	case p.flags == branchPage:
		select {
		case c.helpers <- struct{}{}:
			c.work.Go(func() {
				defer func() { <-c.helpers }()
				if err := catchFaults(c.path, func() error { return c.branch(ctx, p, keys, depth) }); err != nil {
					c.cancel(err)
				}
			})
			return nil
		default:
			return c.branch(ctx, p, keys, depth)
		}
	case p.flags == leafPage:
		return c.leaf(ctx, p, keys, depth)
	}
	return c.damage(id, fmt.Sprintf("corrupt database file: the page is neither branch nor leaf: flags %#x", p.flags))
}

// page verifies the header of page id, marks it and its overflow pages as referenced,
// and returns it.
func (c *pageCheck) page(id uint64) (page, error) {
	limit := uint64(len(c.seen))
	if id < firstTreePage || id >= limit {
		return page{}, c.damage(id, "corrupt database file: the B+tree refers to this page ID, which is not a page of the tree: it is a meta page or out of range")
	}
	header := c.data[id*c.pageSize:]
	if self := binary.NativeEndian.Uint64(header); self != id {
		return page{}, c.damage(id, fmt.Sprintf("corrupt database file: the page header contains the wrong page ID %d", self))
	}
	overflow := uint64(binary.NativeEndian.Uint32(header[12:]))
	if overflow >= limit-id {
		return page{}, c.damage(id, "corrupt database file: with its overflow pages, the page is longer than the file allows")
	}
	for n := id; n <= id+overflow; n++ {
		if c.seen[n].Swap(true) {
			return page{}, c.damage(n, "corrupt database file: the page is referenced twice in the B+tree")
		}
	}
	return c.parse(id, c.data[id*c.pageSize:(id+overflow+1)*c.pageSize])
}

func (c *pageCheck) parse(id uint64, b []byte) (page, error) {
	p := page{
		id:    id,
		flags: binary.NativeEndian.Uint16(b[8:]),
		count: int(binary.NativeEndian.Uint16(b[10:])),
		bytes: b,
	}
	if pageHeaderSize+p.count*pageElementSize > len(b) {
		return page{}, c.damage(id, "corrupt database file: the page header claims more elements than fit in the page")
	}
	return p, nil
}

func (c *pageCheck) branch(ctx context.Context, p page, keys keyRange, depth int) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if p.count == 0 {
		return c.damage(p.id, "corrupt database file: the page is a B+tree branch without children")
	}
	var last []byte
	for i := range p.count {
		key, _, ok := p.branchElement(i)
		if err := c.key(p, i, key, ok, last, keys); err != nil {
			return err
		}
		last = key
	}
	key, child, _ := p.branchElement(0)
	for i := range p.count {
		below := keyRange{first: key, limit: keys.limit}
		id := child
		if i+1 < p.count {
			key, child, _ = p.branchElement(i + 1)
			below.limit = key
		}
		if err := c.tree(ctx, id, below, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func (c *pageCheck) leaf(ctx context.Context, p page, keys keyRange, depth int) error {
	if p.count == 0 && keys.first != nil {
		return c.damage(p.id, "corrupt database file: the page is a B+tree leaf without elements")
	}
	var last []byte
	for i := range p.count {
		flags, key, value, ok := p.leafElement(i)
		if err := c.key(p, i, key, ok, last, keys); err != nil {
			return err
		}
		last = key
		switch flags {
		case 0:
		case bucketElement:
			if err := c.bucket(ctx, p.id, value, depth); err != nil {
				return err
			}
		default:
			return c.damage(p.id, fmt.Sprintf("corrupt database file: element %d of the page has invalid flags %#x", i, flags))
		}
	}
	return nil
}

// key verifies that the i-th key of p follows the previous key (the argument last), and
// lies within the parent's range. The argument ok is false if the element lies outside
// the page.
func (c *pageCheck) key(p page, i int, key []byte, ok bool, last []byte, keys keyRange) error {
	switch {
	case !ok:
		return c.damage(p.id, fmt.Sprintf("corrupt database file: element %d extends beyond the page", i))
	case len(key) == 0:
		return c.damage(p.id, fmt.Sprintf("corrupt database file: key %d is empty", i))
	case i == 0 && keys.first != nil && !bytes.Equal(key, keys.first):
		return c.damage(p.id, "corrupt database file: the page's first key does not match the parent page's key for it")
	case i > 0 && bytes.Compare(last, key) >= 0:
		return c.damage(p.id, fmt.Sprintf("corrupt database file: key %d is out of order", i))
	case i == p.count-1 && keys.limit != nil && bytes.Compare(key, keys.limit) >= 0:
		return c.damage(p.id, "corrupt database file: the page's last key is outside the key range that its parent page assigns to it")
	}
	return nil
}

// bucket verifies a nested bucket. The argument value is the bucket's header, taken
// from an element of the leaf page with the given ID.
func (c *pageCheck) bucket(ctx context.Context, id uint64, value []byte, depth int) error {
	if len(value) < bucketHeaderSize {
		return c.damage(id, "corrupt database file: the page holds a bbolt bucket with a truncated header")
	}
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return c.tree(ctx, root, keyRange{}, depth+1)
	}
	if value = value[bucketHeaderSize:]; len(value) < pageHeaderSize {
		return c.damage(id, "corrupt database file: the page holds an inline bbolt bucket whose content is truncated")
	}
	p, err := c.parse(id, value)
	if err != nil {
		return err
	}
	if p.flags != leafPage || binary.NativeEndian.Uint64(value) != 0 || binary.NativeEndian.Uint32(value[12:]) != 0 {
		return c.damage(id, "corrupt database file: the page holds an inline bbolt bucket with a malformed page header")
	}
	for i := range p.count {
		if flags, _, _, _ := p.leafElement(i); flags != 0 {
			return c.damage(id, fmt.Sprintf("corrupt database file: element %d of an inline bbolt bucket has invalid flags %#x", i, flags))
		}
	}
	return c.leaf(ctx, p, keyRange{}, depth)
}

// branchElement returns the i-th key and its child page. ok is false if the key extends
// beyond the page.
func (p page) branchElement(i int) (key []byte, child uint64, ok bool) {
	at := pageHeaderSize + i*pageElementSize
	e := p.bytes[at : at+pageElementSize]
	key, ok = p.span(uint64(at)+uint64(binary.NativeEndian.Uint32(e)), uint64(binary.NativeEndian.Uint32(e[4:])))
	return key, binary.NativeEndian.Uint64(e[8:]), ok
}

// leafElement returns the i-th element. ok is false if its key or value extends beyond
// the page.
func (p page) leafElement(i int) (flags uint32, key, value []byte, ok bool) {
	at := pageHeaderSize + i*pageElementSize
	e := p.bytes[at : at+pageElementSize]
	keyLen, valueLen := uint64(binary.NativeEndian.Uint32(e[8:])), uint64(binary.NativeEndian.Uint32(e[12:]))
	pair, ok := p.span(uint64(at)+uint64(binary.NativeEndian.Uint32(e[4:])), keyLen+valueLen)
	if !ok {
		return 0, nil, nil, false
	}
	return binary.NativeEndian.Uint32(e), pair[:keyLen:keyLen], pair[keyLen:], true
}

// span returns n bytes of p starting at the given offset, or false if they are out of
// bounds. from+n cannot overflow, because both are sums of a few 32-bit numbers.
func (p page) span(from, n uint64) ([]byte, bool) {
	if from+n > uint64(len(p.bytes)) {
		return nil, false
	}
	return p.bytes[from : from+n : from+n], true
}
