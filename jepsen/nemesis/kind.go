//go:build linux

// Package nemesis makes faults, one after the other, and proves each. A fault without proof makes a run worthless: nothing
// that it shows was tried.
//
// A kind of fault is a value in a file with others of its sort, and in the list of All. It chooses whom it hits by the
// scene's random source and nothing else, so that a seed gives the same faults again.
package nemesis

import (
	"context"
	"math/rand/v2"

	"github.com/meshkv/meshkv/jepsen/lab"
)

// A Scene is where faults happen.
type Scene struct {
	*lab.Cluster
	Rand *rand.Rand // of the faults
	// Keyspace is the strong one of the workload, or empty where there is none.
	Keyspace string
	// Eventual is the keyspace of the workload where that is an eventual one, or else empty.
	Eventual string
}

// A Kind is one kind of fault.
type Kind struct {
	Name  string // as it is asked for: "kill"
	About string // what happens, in a line
	// Without says why it cannot be made in this cluster, and what it needs; nil: it can.
	Without func(*lab.Cluster) error
	// Disks are lost: what is to outlast that has to be on those of a majority. Not with strong keyspaces, whose voters would
	// have to be added anew.
	Disks bool
	// Lossy faults need nodes on disks of package lossyfs, Clocks ones a program with clocks of package clocks.
	Lossy, Clocks bool
	// Secured faults need a secured cluster.
	Secured bool
	// Begin makes the fault. An error is one of the run, not of the product; nothing is left of the fault then.
	Begin func(context.Context, *Scene) (Fault, error)
}

// A Fault is one that goes on.
type Fault struct {
	What string // who is hit, and how: "n2 is stopped"
	// Proof is evidence that the fault is real, looked for just before its end: a counter, a state of a process. An error says
	// that there is none yet; Proof may then be called again.
	Proof func(context.Context) (string, error)
	// End undoes the fault. Afterwards every node runs and reaches every other, if no other fault goes on.
	End func(context.Context) error
	// Kept looks, after the end, whether the product kept what it promises of this very fault; nil: the workload sees all of it.
	Kept func(context.Context) error
}

// All kinds of faults.
func All() []Kind {
	return join(processKinds(), networkKinds(), quorumKinds(), diskKinds(), awayKinds(), powerKinds(), woundKinds(), clockKinds(), limitKinds(), identityKinds(), keyKinds())
}

func join(sorts ...[]Kind) (all []Kind) {
	for _, kinds := range sorts {
		all = append(all, kinds...)
	}
	return all
}

// needsCuts is Without for faults of the network.
func needsCuts(c *lab.Cluster) error {
	if c.Plain() {
		return lab.Probe()
	}
	return nil
}

// one is a node by chance.
func (s *Scene) one() *lab.Node { return s.Nodes[s.Rand.IntN(len(s.Nodes))] }

// some are n nodes by chance.
func (s *Scene) some(n int) (nodes []*lab.Node) {
	for _, i := range s.Rand.Perm(len(s.Nodes))[:n] {
		nodes = append(nodes, s.Nodes[i])
	}
	return nodes
}
