package original

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/crdt"
)

const testKeys = 6

func newReplica(inc crdt.Inc) *crdt.Replica {
	return crdt.NewReplica(crdt.State{Inc: inc, Cells: crdt.NewMapCells(), Clock: crdt.NewClock()})
}

// liveKeys returns the cells of each key that has any.
func liveKeys(r *crdt.Replica) (all [][]*crdt.Cell) {
	for i := range testKeys {
		if cells := r.Cells().ByKey(fmt.Sprint("k", i)); len(cells) > 0 {
			all = append(all, slices.SortedFunc(slices.Values(cells), crdt.ComparePaths))
		}
	}
	return all
}

func fileOf(t *testing.T, r *crdt.Replica, seen *crdt.Clock) []byte {
	t.Helper()
	keys := append(liveKeys(r), nil)
	var b bytes.Buffer
	err := WriteCells(&b, r.Clock(), func() (cells []*crdt.Cell) {
		cells, keys = keys[0], keys[1:]
		return cells
	}, seen)
	if err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func describe(keys [][]*crdt.Cell) string {
	var b strings.Builder
	for _, c := range slices.Concat(keys...) {
		fmt.Fprintf(&b, "%s=%s@%v ", c.Key, c.Value, c.Dot)
	}
	return b.String()
}

// The model is a replica that has received every op.
func TestMergeEqualsReplication(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		model, replicas := newReplica(9), []*crdt.Replica{newReplica(1), newReplica(2), newReplica(3)}
		for step := range 40 {
			writer, key := replicas[random.IntN(len(replicas))], fmt.Sprint("k", random.IntN(testKeys))
			var ops []*crdt.Op
			if random.IntN(3) == 0 {
				ops = writer.Delete(key, crdt.HLC(step+1))
			} else {
				var err error
				if ops, err = writer.Put(crdt.Write{Kind: crdt.KindRegister, Key: key, Value: fmt.Append(nil, step), HLC: crdt.HLC(step + 1)}); err != nil {
					t.Fatal(err)
				}
			}
			for _, r := range append([]*crdt.Replica{model}, replicas...) {
				if r == model || r == writer || random.IntN(2) == 0 {
					for _, op := range ops {
						r.Apply(op)
					}
				}
			}
		}
		var files []*Replica
		for i, r := range replicas {
			seen := crdt.NewClock()
			if i > 0 && random.IntN(2) == 0 {
				seen = replicas[0].Clock()
			}
			f, err := ReadCells(bytes.NewReader(fileOf(t, r, seen)))
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		var merged [][]*crdt.Cell
		for cells, err := range Merge(files) {
			if err != nil {
				t.Fatal(err)
			}
			merged = append(merged, cells)
		}
		if got, want := describe(merged), describe(liveKeys(model)); got != want {
			t.Fatalf("seed %d: got\n%s\nwant\n%s", seed, got, want)
		}
	}
}

func TestDamagedCellsAreRefused(t *testing.T) {
	r := newReplica(1)
	ops, err := r.Put(crdt.Write{Kind: crdt.KindRegister, Key: "k0", Value: []byte("v"), HLC: 1})
	if err != nil {
		t.Fatal(err)
	}
	r.Apply(ops[0])
	file := fileOf(t, r, crdt.NewClock())
	for i := range file {
		flipped := slices.Clone(file)
		flipped[i] ^= 1
		for what, damaged := range map[string][]byte{"truncated": file[:i], "changed": flipped} {
			if _, err := ReadCells(bytes.NewReader(damaged)); err == nil {
				t.Errorf("accepted a file that is %s at byte %d", what, i)
			}
		}
	}
}
