package storage_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

// A pageFixture is a closed store with small pages, whose cells form a B+tree with two
// levels of branch pages.
type pageFixture struct {
	dir, path string
	file      []byte // the undamaged content of the bbolt file
	model     *storagetest.Model
	pageSize  int
	root      uint64   // root page of the cells bucket
	branches  []uint64 // children of root, in key order
	leaves    []uint64
}

const fixtureCells = 140

func newPageFixture(t *testing.T) *pageFixture {
	t.Helper()
	f := &pageFixture{dir: fastDir(t), model: storagetest.NewModel()}
	f.path = filepath.Join(f.dir, "meshkv.db")
	b := storage.KeyspaceBatch{
		Name:       "ks",
		Clock:      []storage.ClockEntry{{Inc: 1, Entry: crdt.Entry{Prefix: 2 * fixtureCells}}},
		PendingAdd: []crdt.Dot{{Inc: 1, Seq: 1}},
	}
	for n := range uint64(fixtureCells) { // use only even sequence numbers, leaving gaps between the keys
		b.Put = append(b.Put, storagetest.Cell(1, 2*n+2, fmt.Sprint("k", n), "a value"))
	}
	batch := storage.Batch{HLCBound: 1, Keyspaces: []storage.KeyspaceBatch{b}}
	synctest.Test(t, func(t *testing.T) {
		s := mustOpen(t, f.dir, &storage.Options{CheckpointIdle: time.Millisecond})
		mustLoad(t, s)
		if err := s.Commit(context.Background(), batch); err != nil {
			t.Fatal(err)
		}
		waitCheckpoints(t, s, 1)
		mustClose(t, s)
	})
	f.model.Apply(batch)
	storage.RepageCellFile(t, f.dir, 512)
	f.file = readFile(t, f.path)
	levels, pageSize := storage.TreePages(t, f.dir, "cells")
	if len(levels) != 3 || len(levels[1]) < 2 {
		t.Fatalf("levels of pages are %v, want a root, branches and leaves", levels)
	}
	f.pageSize, f.root, f.branches, f.leaves = pageSize, levels[0][0], levels[1], levels[2]
	return f
}

// load opens the store with file as its bbolt file. It fails the test unless Load
// reports damage or returns the original state.
func (f *pageFixture) load(t *testing.T, file []byte) (harmless bool, err error) {
	t.Helper()
	writeFile(t, f.path, file)
	st, err := loadDir(t, f.dir)
	if errors.Is(err, storage.ErrDamaged) {
		return false, err
	}
	if err == nil {
		err = f.model.Check(st)
	}
	if err != nil {
		t.Fatalf("got %v, want ErrDamaged or the same state", err)
	}
	return true, nil
}

// used returns the length of page id without its trailing zeros.
func (f *pageFixture) used(id uint64) int {
	b := f.file[int(id)*f.pageSize:][:f.pageSize]
	n := len(b)
	for n > 0 && b[n-1] == 0 {
		n--
	}
	return n
}

// Flipping any used bit of a branch page is detected. Otherwise bbolt, which walks
// these pages when it opens the file for writing, could crash the process or lose track
// of pages.
func TestBitFlipsInBranchPages(t *testing.T) {
	f := newPageFixture(t)
	flips := 0
	for _, id := range append([]uint64{f.root}, f.branches...) {
		for bit := range 8 * f.used(id) {
			if !*thorough && bit%8 != bit/8%7 { // one bit per byte, varying within each field
				continue
			}
			file := append([]byte{}, f.file...)
			at := int(id)*f.pageSize + bit/8
			file[at] ^= 1 << (bit % 8)
			if harmless, _ := f.load(t, file); harmless {
				t.Errorf("page %d, bit %d of byte %d: the flip was not detected", id, bit%8, bit/8)
			}
			flips++
		}
	}
	t.Logf("%d flips", flips)
}

// Flipping a bit in any page is either detected or harmless. The test flips a sample of
// bits, or all of them with -thorough.
func TestBitFlipsInAllPages(t *testing.T) {
	f := newPageFixture(t)
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	flips, harmless := 0, 0
	for bit := range 8 * len(f.file) {
		page := bit / 8 / f.pageSize
		switch {
		case f.used(uint64(page)) == 0:
			continue
		case *thorough:
		case bit/8%f.pageSize < 16 && rng.IntN(15) == 0:
		case f.file[bit/8] != 0 && rng.IntN(180) == 0:
		default:
			continue
		}
		file := append([]byte{}, f.file...)
		file[bit/8] ^= 1 << (bit % 8)
		if ok, _ := f.load(t, file); ok {
			harmless++
		}
		flips++
	}
	t.Logf("%d of %d flips were harmless", harmless, flips)
}

// Several simultaneous structural changes, as left by misdirected or lost writes, are
// either detected or harmless.
func TestScrambledPages(t *testing.T) {
	f := newPageFixture(t)
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	pages := len(f.file) / f.pageSize
	tree := append(append([]uint64{f.root}, f.branches...), f.leaves...)
	rounds := 400
	if *thorough {
		rounds = 20_000
	}
	for range rounds {
		file := append([]byte{}, f.file...)
		page := func(id uint64) []byte { return file[int(id)*f.pageSize:][:f.pageSize] }
		for range 1 + rng.IntN(3) {
			id := tree[rng.IntN(len(tree))]
			p := page(id)
			switch rng.IntN(5) {
			case 0: // overwrite with another page
				copy(p, page(uint64(rng.IntN(pages))))
			case 1: // the same, but keep the page ID
				copy(p[8:], page(uint64(rng.IntN(pages)))[8:])
			case 2: // change a child ID, key offset or length
				at := 16 + 4*rng.IntN(20)
				binary.NativeEndian.PutUint32(p[at:], uint32(rng.IntN(64)))
			case 3:
				binary.NativeEndian.PutUint16(p[8+2*rng.IntN(4):], uint16(rng.IntN(4)))
			case 4:
				p[rng.IntN(len(p))] = byte(rng.Uint32())
			}
		}
		_, _ = f.load(t, file)
	}
}

func TestDamagedPages(t *testing.T) {
	f := newPageFixture(t)
	put16, put32, put64 := binary.NativeEndian.PutUint16, binary.NativeEndian.PutUint32, binary.NativeEndian.PutUint64
	key := func(page []byte, i int) []byte { // the i-th key of a branch page
		e := page[16+16*i:]
		return e[binary.NativeEndian.Uint32(e):][:binary.NativeEndian.Uint32(e[4:])]
	}
	type pages func(id uint64) []byte
	first, last, leaf := f.branches[0], f.branches[len(f.branches)-1], f.leaves[0]
	for name, c := range map[string]struct {
		damage func(page pages)
		page   uint64
		reason string
	}{
		"id of a leaf":             {func(page pages) { put64(page(leaf), leaf+1) }, leaf, "wrong page ID"},
		"type of a leaf":           {func(page pages) { put16(page(leaf)[8:], 0x10) }, leaf, "neither branch nor leaf"},
		"count of a leaf":          {func(page pages) { put16(page(leaf)[10:], 0xffff) }, leaf, "more elements"},
		"no elements":              {func(page pages) { put16(page(leaf)[10:], 0) }, leaf, "without elements"},
		"endless overflow":         {func(page pages) { put32(page(leaf)[12:], 0xffffffff) }, leaf, "longer than the file"},
		"key beyond the page":      {func(page pages) { put32(page(leaf)[16+8:], 0xffffffff) }, leaf, "extends beyond the page"},
		"value beyond it":          {func(page pages) { put32(page(leaf)[16+12:], 0x7fffffff) }, leaf, "extends beyond the page"},
		"empty key":                {func(page pages) { put32(page(leaf)[32+8:], 0) }, leaf, "empty"},
		"value is a bucket":        {func(page pages) { put32(page(leaf)[16:], 1) }, 0, "page"},
		"unknown element":          {func(page pages) { put32(page(leaf)[16:], 2) }, leaf, "flags 0x2"},
		"no children":              {func(page pages) { put16(page(first)[10:], 0) }, first, "without children"},
		"child is a meta page":     {func(page pages) { put64(page(first)[16+8:], 1) }, 1, "not a page of the tree"},
		"child far away":           {func(page pages) { put64(page(first)[16+8:], 1<<62) }, 1 << 62, "not a page of the tree"},
		"a circle":                 {func(page pages) { put64(page(first)[16+8:], f.root) }, f.root, "referenced twice"},
		"a child with two parents": {func(page pages) { put64(page(last)[16+8:], leaf) }, 0, "page"},
		"overlapping pages":        {func(page pages) { put32(page(leaf)[12:], 1) }, leaf + 1, "referenced twice"},
		"children swapped": {func(page pages) {
			put64(page(f.root)[16+8:], f.branches[1])
			put64(page(f.root)[32+8:], f.branches[0])
		}, 0, "does not match the parent"},
		"keys out of order": {func(page pages) { key(page(first), 1)[0] = 0xff }, first, "out of order"},
		"first key lowered": {func(page pages) { key(page(first), 0)[15]-- }, 0, "does not match the parent"},
		// The key still separates the two children, so lookups would succeed.
		"key lowered":        {func(page pages) { key(page(first), 1)[15]-- }, f.leaves[1], "does not match the parent"},
		"key of root raised": {func(page pages) { key(page(f.root), 1)[15]++ }, 0, "does not match the parent"},
	} {
		t.Run(name, func(t *testing.T) {
			file := append([]byte{}, f.file...)
			c.damage(func(id uint64) []byte { return file[int(id)*f.pageSize:][:f.pageSize] })
			_, err := f.load(t, file)
			var detail *storage.DamageError
			if !errors.As(err, &detail) || !strings.Contains(detail.Reason, c.reason) || !strings.HasPrefix(detail.Reason, "page ") {
				t.Fatalf("got %v, want a page and %q", err, c.reason)
			}
			if c.page != 0 && !strings.HasPrefix(detail.Reason, fmt.Sprintf("page %d:", c.page)) {
				t.Errorf("got %q, want page %d", detail.Reason, c.page)
			}
		})
	}
	if harmless, err := f.load(t, f.file[:int(f.root)*f.pageSize]); harmless || !strings.Contains(err.Error(), "shorter") {
		t.Errorf("cut short: got %v", err)
	}
	writeFile(t, f.path, f.file)
	if st, err := loadDir(t, f.dir); err != nil {
		t.Fatal(err)
	} else if err := f.model.Check(st); err != nil {
		t.Fatal(err)
	}
}
