package storage

import (
	"context"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/crdt"
)

// This file searches a damaged bbolt file for the cells that its tree no longer leads to. Free pages
// hold deleted cells with valid checksums, so such an orphan is known to be live only if the keyspace's
// totals confirm it.

const (
	dotKeySize   = 16
	checksumSize = 4
	// cellAt is the offset of an encoded cell from its key, which a leaf stores right before the value.
	cellAt = dotKeySize + checksumSize
	// cellStart is how each encoded cell starts: an array of four elements, and then one of two.
	cellStart = "\x94\x92"
	// maxSearches bounds the searches of a file. Each may reveal the names of further keyspaces.
	maxSearches = 3
)

// A NameGuess returns names that the keyspaces of a store may have, given the cells that were found so
// far, by keyspace. A cell's checksum can confirm the name of its keyspace, but cannot reveal it.
type NameGuess func(found map[string][]*crdt.Cell) []string

// An orphan is an intact cell that the tree does not lead to.
type orphan struct {
	cell *crdt.Cell
	hash uint64 // see elementHash
}

// An orphanSearch is one pass over the file.
type orphanSearch struct {
	remains  *remains
	names    []string
	contexts []uint32 // the checksum context of each name
	last     int      // the index of the name that has matched last

	found   map[string]map[crdt.Dot]orphan // by keyspace
	unnamed map[uint64]string              // the keys of the cells that match no name, by hash
}

// adoptOrphans adds the orphans that are known to be live. If guess is not nil, it also adds the doubtful ones.
func (r *remains) adoptOrphans(ctx context.Context, data []byte, names map[string]bool, guess NameGuess) error {
	lacksCells := false
	for name, ks := range r.keyspaces {
		names[name] = true
		lacksCells = lacksCells || len(ks.gaps) > 0
	}
	if !lacksCells && !r.lacksKeyspaces {
		return nil
	}
	s := &orphanSearch{remains: r}
	for range maxSearches {
		if guess != nil {
			for _, name := range guess(s.cells()) {
				names[name] = true
			}
		}
		if s.found != nil && len(names) == len(s.names) {
			break
		}
		s = &orphanSearch{remains: r, names: slices.Sorted(maps.Keys(names))}
		if err := s.run(ctx, data); err != nil {
			return err
		}
	}
	for name, orphans := range s.found {
		ks := r.keyspaces[name]
		if ks == nil && guess != nil {
			ks = newKeyspaceRemains()
			r.keyspaces[name] = ks
		}
		if ks != nil {
			ks.adopt(orphans, guess != nil)
		}
	}
	if guess != nil && r.lacksKeyspaces {
		r.loss.Unnamed = slices.Sorted(maps.Values(s.unnamed))
	}
	return nil
}

// cells returns the cells of the tree and the orphans, by keyspace.
func (s *orphanSearch) cells() map[string][]*crdt.Cell {
	all := make(map[string][]*crdt.Cell)
	for name, ks := range s.remains.keyspaces {
		all[name] = slices.Collect(maps.Values(ks.cells))
	}
	for name, orphans := range s.found {
		for _, o := range orphans {
			all[name] = append(all[name], o.cell)
		}
	}
	return all
}

// run looks for a cell at every offset, so it also finds those in a page whose header is lost.
func (s *orphanSearch) run(ctx context.Context, data []byte) error {
	s.found = make(map[string]map[crdt.Dot]orphan)
	s.unnamed = make(map[uint64]string)
	for _, name := range s.names {
		s.contexts = append(s.contexts, checksumContext(name, bucketCells))
	}
	step := os.Getpagesize() // the unit in which a mapping is unreadable
	for at := 0; at < len(data) && ctx.Err() == nil; {
		end := min(at-at%step+step, len(data))
		err := catchFaults("", func() error {
			for at < end {
				at += s.visit(data[at:])
			}
			return nil
		})
		if err != nil {
			at = end
		}
	}
	return ctx.Err()
}

// visit records the element that b may start with, and returns how many bytes to skip.
func (s *orphanSearch) visit(b []byte) int {
	if len(b) < cellAt+len(cellStart) || string(b[cellAt:][:len(cellStart)]) != cellStart {
		return 1
	}
	var dec crdt.Decoder
	var c crdt.Cell
	dec.Reset(b[cellAt:])
	if dec.SharedCell(&c) != nil || c.Dot != keyDot(b) {
		return 1
	}
	size := len(b) - dec.Len()
	key, value := b[:dotKeySize], b[dotKeySize:size]
	name, ok := s.keyspaceOf(key, value)
	if !ok {
		s.unnamed[elementHash(key, value)] = strings.Clone(c.Key)
		return 1 // the cell's length may be damaged
	}
	if s.remains.lacks(name, c.Dot) {
		if s.found[name] == nil {
			s.found[name] = make(map[crdt.Dot]orphan)
		}
		s.found[name][c.Dot] = orphan{c.Pack(), elementHash(key, value)}
	}
	return size
}

// keyspaceOf returns the name with which the element's checksum holds.
func (s *orphanSearch) keyspaceOf(key, value []byte) (name string, ok bool) {
	for i := range s.names {
		n := (s.last + i) % len(s.names) // a page has the cells of one keyspace
		if _, ok := verifyChecksum(s.contexts[n], key, value); ok {
			s.last = n
			return s.names[n], true
		}
	}
	return "", false
}

// lacks reports whether an unreadable part of the tree may have led to the given cell.
func (r *remains) lacks(keyspace string, d crdt.Dot) bool {
	ks := r.keyspaces[keyspace]
	switch {
	case ks == nil:
		return r.lacksKeyspaces
	case ks.cells[d] != nil:
		return false
	case ks.damaged[d]:
		return true
	}
	i, _ := slices.BinarySearchFunc(ks.gaps, d, func(g dotRange, d crdt.Dot) int { return g.before.Compare(d) })
	return i < len(ks.gaps) && ks.gaps[i].unknown && ks.gaps[i].after.Compare(d) < 0
}

// adopt adds the orphans if they complete the totals, or if keepDoubtful is set.
func (ks *keyspaceRemains) adopt(orphans map[crdt.Dot]orphan, keepDoubtful bool) {
	if ks.isCompletedBy(nil) { // the damage has lost no cell, so every orphan is a deleted one
		return
	}
	confirmed := ks.isCompletedBy(orphans)
	if !confirmed {
		ks.dropOverwritten(orphans)
		confirmed = ks.isCompletedBy(orphans)
	}
	if !confirmed && !keepDoubtful {
		return
	}
	for d, o := range orphans {
		ks.cells[d] = o.cell
		if !confirmed {
			ks.doubtful[d] = true
		}
	}
	if confirmed {
		ks.got.cells = ks.want.cells
	}
}

func (ks *keyspaceRemains) isCompletedBy(orphans map[crdt.Dot]orphan) bool {
	sum := ks.got.cells
	for _, o := range orphans {
		sum.add(o.hash)
	}
	return ks.hasTotals && sum == ks.want.cells
}

// dropOverwritten removes the orphans that their own writer has replaced with a cell that was found too.
func (ks *keyspaceRemains) dropOverwritten(orphans map[crdt.Dot]orphan) {
	type slot struct {
		writer     crdt.Inc
		key, path  string
		kind       crdt.Kind
		annotation bool
	}
	slotOf := func(c *crdt.Cell) slot { return slot{c.Dot.Inc, c.Key, c.Path, c.Kind, c.Annotation()} }
	newest := make(map[slot]uint64, len(orphans))
	for d, o := range orphans {
		newest[slotOf(o.cell)] = max(newest[slotOf(o.cell)], d.Seq)
	}
	for d, c := range ks.cells {
		if seq, ok := newest[slotOf(c)]; ok {
			newest[slotOf(c)] = max(seq, d.Seq)
		}
	}
	maps.DeleteFunc(orphans, func(d crdt.Dot, o orphan) bool {
		return o.cell.Kind != crdt.KindLog && d.Seq < newest[slotOf(o.cell)] // the entries of a log replace nothing
	})
}
