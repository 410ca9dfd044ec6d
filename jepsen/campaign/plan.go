//go:build linux

package campaign

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/meshkv/meshkv/jepsen/nemesis"
	"github.com/meshkv/meshkv/jepsen/workload"
)

// A Cell is a workload under some kinds of faults.
type Cell struct {
	Workload string   `json:"workload"`
	Faults   []string `json:"faults"`
}

func (c Cell) String() string { return c.Workload + " × " + strings.Join(c.Faults, ",") }

// kindsOfCell is how many kinds of faults a cell has at most: as many as a run of 20 s makes.
const kindsOfCell = 4

// needs is what kinds of faults of one cell have in common. Apart, they leave other cells what is shipped: a workload writes to more
// disks where some are lost, and clocks that can be wrong need another program.
type needs struct{ disks, lossy, clocks bool }

func needsOf(k nemesis.Kind) needs { return needs{k.Disks, k.Lossy, k.Clocks} }

// Plan is every workload under every kind of fault that it can be under, once, in cells. It begins with a cell of each workload,
// each with other faults, and goes on so: wherever it is broken off, much is covered.
func Plan(workloads []workload.Workload, kinds []nemesis.Kind) (cells []Cell) {
	groups, most := make([][]Cell, len(workloads)), 0
	for i, w := range workloads {
		var sorts []needs
		names := map[needs][]string{}
		for _, k := range kinds {
			if k.Disks && w.Strong {
				continue
			}
			need := needsOf(k)
			if len(names[need]) == 0 {
				sorts = append(sorts, need)
			}
			names[need] = append(names[need], k.Name)
		}
		for _, need := range sorts {
			all := names[need]
			n := (len(all) + kindsOfCell - 1) / kindsOfCell
			for g := range n {
				c := Cell{Workload: w.Name}
				for k := g; k < len(all); k += n { // neighbours in the list resemble each other
					c.Faults = append(c.Faults, all[k])
				}
				groups[i] = append(groups[i], c)
			}
		}
		if len(groups[i]) == 0 {
			groups[i] = []Cell{{Workload: w.Name}}
		}
		most = max(most, len(groups[i]))
	}
	for round := range most {
		for i, g := range groups {
			if round < len(g) {
				cells = append(cells, g[(round+i)%len(g)])
			}
		}
	}
	return cells
}

// Sample returns up to n cells with distinct workloads, chosen by the seed, for short runs that must end with a definite verdict.
//
// It uses only faults that need no special binary or file system and whose proof does not depend on chance. It leaves out the
// workloads whose checkers need a rare event: a paused lock holder that was overtaken, or a write that failed for lack of a quorum.
func Sample(workloads []workload.Workload, n int, seed uint64) (cells []Cell) {
	rng := rand.New(rand.NewPCG(seed, 1))
	for _, i := range rng.Perm(len(workloads)) {
		if name := workloads[i].Name; len(cells) < n && name != "lock" && name != "isolation" {
			cells = append(cells, Cell{Workload: name, Faults: []string{
				sampleProcessFaults[rng.IntN(len(sampleProcessFaults))],
				sampleNetworkFaults[rng.IntN(len(sampleNetworkFaults))],
			}})
		}
	}
	return cells
}

// Each cell of a Sample has one fault from each of these lists.
var (
	sampleProcessFaults = []string{"kill", "pause"}
	sampleNetworkFaults = []string{"cut", "split", "ring", "bridge", "one-way-halves", "loss-10", "latency", "jitter"}
)

// leastTried puts those first that were tried least.
func leastTried(cells []Cell, before []Entry) []Cell {
	tried := map[string]int{}
	for _, e := range before {
		tried[e.Cell.String()]++
	}
	return slices.SortedStableFunc(slices.Values(cells), func(a, b Cell) int { return tried[a.String()] - tried[b.String()] })
}
