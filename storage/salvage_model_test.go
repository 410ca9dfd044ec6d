package storage_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/model/damage"
	"github.com/meshkv/meshkv/storage"
	"github.com/meshkv/meshkv/storage/storagetest"
)

var salvageSeeds = flag.Int("salvage.seeds", 12, "how many stores TestSalvageAgainstModel builds")

var modelKeyspaces = []string{"ks", "other", "tiny", "zoo#2"}

// A modelCell is a cell that a salvageModel has written.
type modelCell struct {
	*crdt.Cell
	keyspace     string
	dead, erased bool
	inLog        bool  // it was written after the last checkpoint
	offsets      []int // of its value in the bbolt file, including free pages
}

// A salvageModel is a closed store, and every cell that it has ever had. Dots are unique across keyspaces.
type salvageModel struct {
	dir   string
	cells map[crdt.Dot]*modelCell
}

// newSalvageModel fills a store in rounds of puts, overwrites and deletes. A checkpoint, an interrupted
// one or a purge follows each round but the last.
func newSalvageModel(t *testing.T, rng *rand.Rand) *salvageModel {
	m := &salvageModel{dir: fastDir(t), cells: make(map[crdt.Dot]*modelCell)}
	s := mustOpen(t, m.dir, &storage.Options{CheckpointIdle: -1})
	mustLoad(t, s)
	current := make(map[string]*modelCell) // by keyspace and key
	var seq uint64
	write := func(name string) {
		seq++
		key := fmt.Sprint("key", rng.IntN(300))
		kb := storage.KeyspaceBatch{Name: name}
		if old := current[name+"/"+key]; old != nil {
			old.dead = true
			kb.Drop = []crdt.Dot{old.Dot}
			delete(current, name+"/"+key)
		}
		inc := crdt.Inc(1 + rng.IntN(2))
		if rng.IntN(4) > 0 {
			padding := []int{0, 20, 60, 60, 200}[rng.IntN(5)] + 9000*(rng.IntN(100)/99)
			c := &modelCell{Cell: storagetest.Cell(inc, seq, key, fmt.Sprintf("<%06d>%s", seq, strings.Repeat("v", padding))), keyspace: name, inLog: true}
			m.cells[c.Dot], current[name+"/"+key] = c, c
			kb.Put = []*crdt.Cell{c.Cell}
		}
		kb.Clock = []storage.ClockEntry{{Inc: inc, Entry: crdt.Entry{Prefix: seq}}}
		if err := s.Commit(t.Context(), storage.Batch{Keyspaces: []storage.KeyspaceBatch{kb}}); err != nil {
			t.Fatal(err)
		}
	}
	write("tiny")
	for round := range 2 + rng.IntN(4) {
		for range 20 + rng.IntN(500) {
			write([]string{"ks", "ks", "other", "zoo#2"}[rng.IntN(4)])
		}
		purge := rng.IntN(4) == 0
		if purge {
			if err := storage.Purge(t.Context(), s); err != nil {
				t.Fatal(err)
			}
		} else {
			storage.Checkpoint(t, s)
		}
		for _, c := range m.cells {
			c.inLog, c.erased = false, c.erased || c.dead && purge
		}
		if round == 0 {
			write("tiny")
		}
	}
	for range 1 + rng.IntN(60) {
		write("ks")
	}
	if rng.IntN(4) == 0 {
		storage.TryInterruptCheckpoint(t, s, 1)
	}
	mustClose(t, s)

	file := readFile(t, filepath.Join(m.dir, "meshkv.db"))
	for _, c := range m.cells {
		for at := 0; ; at++ {
			i := bytes.Index(file[at:], c.Value[:len("<000000>")])
			if i < 0 {
				break
			}
			at += i
			c.offsets = append(c.offsets, at)
		}
	}
	return m
}

// damageAtRandom damages one place of the store in dir, and describes that.
func damageAtRandom(t *testing.T, rng *rand.Rand, dir string) string {
	path := filepath.Join(dir, "meshkv.db")
	if rng.IntN(6) == 0 {
		path = lastSegment(t, dir)
	}
	b := readFile(t, path)
	if len(b) == 0 {
		return "nothing"
	}
	page := os.Getpagesize()
	at := rng.IntN(max(len(bytes.TrimRight(b, "\x00")), 1))
	span := func(from, n int) []byte { return b[from:min(from+n, len(b))] }
	kinds := []string{"meta pages", "start", "page", "inner page", "sector", "garbage", "bit", "header bit", "truncation"}
	kind := kinds[rng.IntN(len(kinds))]
	switch kind {
	case "meta pages":
		clear(span(0, 2*page))
	case "start":
		clear(span(0, at/4))
	case "inner page": // a branch, or a leaf of buckets
		var inner []int
		for p := 2 * page; p+page <= len(b); p += page {
			if b[p+8] == 1 || b[p+8] == 2 && b[p+16] == 1 {
				inner = append(inner, p)
			}
		}
		if len(inner) > 0 {
			at = inner[rng.IntN(len(inner))]
		}
		fallthrough
	case "page":
		clear(span(at-at%page, page))
	case "sector":
		clear(span(at-at%512, 512))
	case "garbage":
		for i := range span(at, 1+rng.IntN(300)) {
			b[at+i] = byte(rng.Uint32())
		}
	case "header bit":
		at = min(at-at%page+rng.IntN(128), len(b)-1)
		fallthrough
	case "bit":
		b[at] ^= 1 << rng.IntN(8)
	case "truncation":
		b = b[:at]
	}
	writeFile(t, path, b)
	return fmt.Sprintf("%s at %d of %s", kind, at, filepath.Base(path))
}

// untouched returns the cells that no damage in dir has reached, and whether the log is untouched.
func (m *salvageModel) untouched(t *testing.T, dir string) (cells map[crdt.Dot]bool, log bool) {
	const maxHeader = 64 // the bytes of an element before its value
	log = bytes.Equal(readFile(t, lastSegment(t, dir)), readFile(t, lastSegment(t, m.dir)))
	before, after := readFile(t, filepath.Join(m.dir, "meshkv.db")), readFile(t, filepath.Join(dir, "meshkv.db"))
	cells = make(map[crdt.Dot]bool)
	for d, c := range m.cells {
		changed := slices.ContainsFunc(c.offsets, func(at int) bool {
			from, to := at-maxHeader, min(at+len(c.Value), len(before))
			return to > len(after) || !bytes.Equal(before[from:to], after[from:to])
		})
		cells[d] = c.inLog && log || !c.inLog && !changed
	}
	return cells, log
}

// check salvages the damaged copy in dir, and returns the loss and the first violation.
func (m *salvageModel) check(t *testing.T, dir string, scavenge bool) (loss damage.Loss, err error) {
	untouched, logIntact := m.untouched(t, dir)
	review := func(_ *storage.State, l damage.Loss) error { loss = l; return nil }
	if scavenge {
		_, err = storage.Scavenge(t.Context(), dir, func(map[string][]*crdt.Cell) []string { return modelKeyspaces }, review)
	} else {
		_, err = storage.Salvage(t.Context(), dir, review)
	}
	if err != nil {
		return loss, err
	}
	after, err := loadDir(t, dir)
	if err != nil {
		return loss, err
	}
	lostLog := loss.LogEnd || loss.LogRecords > 0
	kept := make(map[crdt.Dot]bool)
	for name, ks := range after.Keyspaces {
		for _, got := range ks.Cells {
			c := m.cells[got.Dot]
			kept[got.Dot] = true
			switch {
			case c == nil || c.keyspace != name || c.Key != got.Key || !bytes.Equal(c.Value, got.Value):
				return loss, fmt.Errorf("%s has the cell %v, which was never written", name, got.Dot)
			case c.erased:
				return loss, fmt.Errorf("the erased %s/%s is back", name, c.Key)
			case c.dead && !slices.Contains(loss.Keyspaces[name].Doubtful, c.Key) && (logIntact || !lostLog):
				return loss, fmt.Errorf("the deleted %s/%s (%v) is back, and is not named", name, c.Key, c.Dot)
			case c.dead && !scavenge && logIntact:
				return loss, fmt.Errorf("Salvage has kept the doubtful %s/%s", name, c.Key)
			}
		}
	}
	for _, d := range slices.SortedFunc(maps.Keys(m.cells), crdt.Dot.Compare) {
		c := m.cells[d]
		_, named := loss.Keyspaces[c.keyspace]
		switch clock := after.Keyspaces[c.keyspace].Clock; {
		case c.dead || kept[d]:
		case scavenge && untouched[d]:
			return loss, fmt.Errorf("the intact %s/%s (%v at %v) is lost", c.keyspace, c.Key, d, c.offsets)
		case !named && !loss.Unattributed():
			return loss, fmt.Errorf("%s/%s is lost, and its keyspace is not named", c.keyspace, c.Key)
		case clock != nil && clock.Contains(d):
			return loss, fmt.Errorf("the clock covers the lost %s/%s (%v), which peers would delete", c.keyspace, c.Key, d)
		}
	}
	return loss, nil
}

func TestSalvageAgainstModel(t *testing.T) {
	salvaged, doubtful := 0, 0
	for seed := range uint64(*salvageSeeds) {
		rng := rand.New(rand.NewPCG(seed, 70))
		m := newSalvageModel(t, rng)
		for trial := range 30 {
			dir := copyDir(t, m.dir)
			var faults []string
			for range 1 + rng.IntN(3) {
				faults = append(faults, damageAtRandom(t, rng, dir))
			}
			// Load may repair the log's end, so it gets its own copy. A wrong format number is no damage.
			probe := copyDir(t, dir)
			if _, err := loadDir(t, probe); err != nil && !errors.Is(err, storage.ErrFormat) {
				loss, err := m.check(t, dir, trial%4 != 0)
				if err != nil {
					t.Errorf("seed %d, trial %d, %q: %v\nloss: %s", seed, trial, faults, err, loss.Summary())
				}
				salvaged++
				if strings.Contains(loss.String(), "check these keys") {
					doubtful++
				}
			}
			if err := errors.Join(os.RemoveAll(dir), os.RemoveAll(probe)); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Logf("%d salvages, %d with doubtful keys", salvaged, doubtful)
	if doubtful == 0 || doubtful == salvaged {
		t.Error("the damage is too uniform")
	}
}

// Without its meta pages, the file still has the whole tree, among the roots of earlier transactions.
func TestSalvageWithoutMetaPagesLosesNothing(t *testing.T) {
	for seed := range uint64(*salvageSeeds) {
		m := newSalvageModel(t, rand.New(rand.NewPCG(seed, 71)))
		for _, scavenge := range []bool{false, true} {
			dir := copyDir(t, m.dir)
			b := readFile(t, filepath.Join(dir, "meshkv.db"))
			clear(b[:2*os.Getpagesize()])
			writeFile(t, filepath.Join(dir, "meshkv.db"), b)
			if loss, err := m.check(t, dir, scavenge); err != nil || !loss.Empty() {
				t.Errorf("seed %d: got %v, and the loss %q", seed, err, loss.Summary())
			}
		}
	}
}

// The totals confirm the leaves below a lost branch page, if no free page has other cells.
func TestSalvageConfirmsOrphans(t *testing.T) {
	dir, before := churned(t)
	levels, size := storage.TreePages(t, dir, "cells")
	b := readFile(t, filepath.Join(dir, "meshkv.db"))
	clear(b[int(levels[0][0])*size:][:size])
	writeFile(t, filepath.Join(dir, "meshkv.db"), b)
	if loss, missing := salvage(t, dir, before); missing > 0 || !loss.Empty() {
		t.Errorf("got %d missing values, and the loss %q", missing, loss.Summary())
	}
}

// A value whose keyspace has no known name is left out, and listed.
func TestSalvageListsValuesWithoutKeyspace(t *testing.T) {
	dir, _ := churned(t)
	b := readFile(t, filepath.Join(dir, "meshkv.db"))
	for p := 0; p < len(b); p += os.Getpagesize() {
		clear(b[p:][:16])
	}
	writeFile(t, filepath.Join(dir, "meshkv.db"), b)
	guess := func(map[string][]*crdt.Cell) []string { return []string{"ks"} }
	keptIn, err := storage.Scavenge(t.Context(), dir, guess, func(*storage.State, damage.Loss) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	report := string(readFile(t, filepath.Join(keptIn, damage.ReportFile)))
	if !strings.Contains(report, "120 values of keyspaces whose names are lost") || strings.Count(report, `"key99"`) != 2 {
		t.Errorf("the report must list key99 as left out of one keyspace, and as doubtful in the other:\n%s", report)
	}
}

// An element whose offset leads to its neighbor looks intact, and so leaves no gap.
func TestSalvageOfMisdirectedElement(t *testing.T) {
	dir, before := churned(t)
	levels, size := storage.TreePages(t, dir, "cells")
	b := readFile(t, filepath.Join(dir, "meshkv.db"))
	const elementSize, offsetAt = 16, 4
	second := b[int(levels[len(levels)-1][0])*size+2*elementSize:]
	copy(second[:elementSize], second[elementSize:])
	binary.NativeEndian.PutUint32(second[offsetAt:], binary.NativeEndian.Uint32(second[offsetAt:])+elementSize)
	writeFile(t, filepath.Join(dir, "meshkv.db"), b)
	if loss, missing := salvage(t, dir, before); missing > 0 || !loss.Empty() {
		t.Errorf("got %d missing values, and the loss %q", missing, loss.Summary())
	}
}

// Damage that loses no cell must not bring back the deleted cells of free pages.
func TestSalvageOfSurplusElement(t *testing.T) {
	const written, live, countAt = 300, 200, 10
	dir := fastDir(t)
	s := mustOpen(t, dir, &storage.Options{CheckpointIdle: -1})
	mustLoad(t, s)
	put := storage.KeyspaceBatch{Name: "ks", Clock: []storage.ClockEntry{{Inc: 1, Entry: crdt.Entry{Prefix: written}}}}
	drop := storage.KeyspaceBatch{Name: "ks"}
	for i := range uint64(written) {
		c := storagetest.Cell(1, i+1, fmt.Sprint("key", i), strings.Repeat("v", 100))
		put.Put = append(put.Put, c)
		if i >= live {
			drop.Drop = append(drop.Drop, c.Dot)
		}
	}
	for _, kb := range []storage.KeyspaceBatch{put, drop} {
		if err := s.Commit(t.Context(), storage.Batch{Keyspaces: []storage.KeyspaceBatch{kb}}); err != nil {
			t.Fatal(err)
		}
		storage.Checkpoint(t, s)
	}
	mustClose(t, s)

	levels, size := storage.TreePages(t, dir, "cells")
	leaves := levels[len(levels)-1]
	b := readFile(t, filepath.Join(dir, "meshkv.db"))
	count := b[int(leaves[len(leaves)-1])*size+countAt:]
	binary.NativeEndian.PutUint16(count, binary.NativeEndian.Uint16(count)+1)
	writeFile(t, filepath.Join(dir, "meshkv.db"), b)

	kept := 0
	guess := func(map[string][]*crdt.Cell) []string { return nil }
	_, err := storage.Scavenge(t.Context(), dir, guess, func(st *storage.State, _ damage.Loss) error {
		kept = len(st.Keyspaces["ks"].Cells)
		return nil
	})
	if err != nil || kept != live {
		t.Errorf("got %d values and %v, want %d", kept, err, live)
	}
}
