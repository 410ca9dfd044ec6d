package cellblock

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A full block returns every cell intact, even with the largest offsets and the most
// writers.
func TestBlockReturnsItsCells(t *testing.T) {
	rng := rand.New(rand.NewPCG(tier.Seed(t), 1))
	for name, sizes := range map[string]func() (key, path, value int){
		"largest keys":   func() (int, int, int) { return MaxCellBytes, 0, 0 },
		"largest values": func() (int, int, int) { return 1, 0, MaxCellBytes - 1 },
		"mixed":          func() (int, int, int) { return 1 + rng.IntN(80), rng.IntN(80), rng.IntN(80) },
	} {
		for _, writers := range []int{3, MaxCells} {
			cells := make([]crdt.Cell, MaxCells)
			for i := range cells {
				key, path, value := sizes()
				cells[i] = crdt.Cell{
					Key: strings.Repeat(string([]byte{byte(i)}), key), Path: strings.Repeat("p", path), Value: bytes.Repeat([]byte{^byte(i)}, value),
					Dot: crdt.Dot{Inc: crdt.Inc(1 + i%writers), Seq: rng.Uint64()}, HLC: crdt.HLC(rng.Uint64()), Kind: crdt.KindRegister,
				}
				if name == "mixed" && rng.IntN(2) == 0 {
					cells[i].Expires, cells[i].Flags = rng.Int64(), crdt.FlagHidesOlder*crdt.Flags(rng.IntN(2))
				}
			}
			b := New(cells)
			for i, want := range cells {
				view := b.View(i, &crdt.Cell{Path: "stale", Expires: 1, Flags: crdt.FlagEphemeral})
				if !reflect.DeepEqual(*view, want) || !reflect.DeepEqual(*b.Copy(i), want) || b.Key(i) != want.Key {
					t.Fatalf("%s, cell %d: got %+v, want %+v", name, i, view, want)
				}
				if cap(view.Value) != len(view.Value) {
					t.Fatalf("%s, cell %d: an append to the value would overwrite the next value", name, i)
				}
			}
		}
	}
}

// A block rejects the cells that it cannot represent.
func TestAccepts(t *testing.T) {
	if n := reflect.TypeFor[crdt.Cell]().NumField(); n != 8 {
		t.Errorf("crdt.Cell has %d fields, but a Block handles only 8; update Accepts, New and View", n)
	}
	for name, c := range map[string]crdt.Cell{
		"set element": {Key: "k", Kind: crdt.KindSet},
		"ephemeral":   {Key: "k", Kind: crdt.KindRegister, Flags: crdt.FlagEphemeral},
		"too large":   {Key: "k", Path: "p", Kind: crdt.KindRegister, Value: make([]byte, MaxCellBytes-1)},
	} {
		if Accepts(&c) {
			t.Errorf("%s: accepted", name)
		}
	}
}
