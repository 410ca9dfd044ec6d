package demo

import (
	"time"

	"github.com/meshkv/meshkv/gossip/faultnet"
)

// faults holds the faults injected into the demo's network: a two-sided partition,
// isolated nodes, and latency. It is not safe for concurrent use.
type faults struct {
	net      *faultnet.Network
	sides    [][]string
	isolated map[string]bool
}

func newFaults() *faults {
	return &faults{net: faultnet.New(uint64(time.Now().UnixNano())), isolated: map[string]bool{}}
}

// isolate drops all traffic to and from a node, until restore is called.
func (f *faults) isolate(name string) error {
	f.isolated[name] = true
	return f.apply()
}

func (f *faults) restore(name string) error {
	delete(f.isolated, name)
	return f.apply()
}

// partition replaces the current partition. Without arguments, it removes the
// partition.
func (f *faults) partition(sides ...[]string) error {
	f.sides = sides
	return f.apply()
}

// apply configures the network with one group per side, and one per isolated node.
func (f *faults) apply() error {
	var groups [][]string
	for _, side := range f.sides {
		var connected []string
		for _, name := range side {
			if !f.isolated[name] {
				connected = append(connected, name)
			}
		}
		groups = append(groups, connected)
	}
	for name := range f.isolated {
		groups = append(groups, []string{name})
	}
	return f.net.Partition(groups...)
}

// heal removes the partition and the latency. Isolated nodes stay isolated.
func (f *faults) heal() error {
	f.net.SetLatency(0)
	return f.partition()
}
