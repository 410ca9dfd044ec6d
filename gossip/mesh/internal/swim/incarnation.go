package swim

import (
	"github.com/hashicorp/memberlist"

	"github.com/meshkv/meshkv/crdt"
)

// swimEpoch is the zero point of SWIM incarnation numbers, as a Unix time. The numbers
// count the seconds since then, and fit in a uint32 until 2136.
const swimEpoch = 946_684_800 // 2000-01-01

// swimFloor returns the first SWIM incarnation number of a process. It is the process's
// start time, which is part of its ID inc, in seconds since swimEpoch. swimFloor
// returns 0 if that time is out of range.
//
// The number must exceed all numbers that the node used in earlier runs. A run
// increments its number once per refuted suspicion, so the start time is high enough
// unless a run refuted more than one suspicion per second on average.
func swimFloor(inc uint64) uint32 {
	s := crdt.Inc(inc).BirthMs()/1000 - swimEpoch
	if s <= 0 || s >= 1<<32-1<<20 {
		return 0
	}
	return uint32(s)
}

// advanceIncarnation raises this process's SWIM incarnation number above that of
// the node's previous process.
//
// memberlist starts every process at 1. Members that remember the previous process's
// higher number would ignore gossip about this process's tags until they push/pull with
// this node directly, which takes minutes in a cluster of 100.
//
// memberlist has no API to set the number, but raises it to refute a message about the
// local node. So this function injects such a message.
func (a *Agent) advanceIncarnation(n *memberlist.Node, inc uint64) {
	floor := swimFloor(inc)
	if floor == 0 {
		return
	}
	a.inject(encode(aliveType, alive{
		Incarnation: floor, Node: n.Name, Addr: n.Addr, Port: n.Port, Meta: n.Meta,
		Vsn: []uint8{n.PMin, n.PMax, n.PCur, n.DMin, n.DMax, n.DCur},
	}))
}

// clockFloor returns a serf push/pull state that contains nothing but a Lamport time.
// The time is later than any that this node's earlier runs used. Merging this state
// into serf prevents a delayed leave message of an earlier run from applying to this
// process.
func clockFloor(inc uint64) []byte {
	return encode(serfPushPullType, map[string]uint64{"LTime": uint64(swimFloor(inc))})
}

// SuspectPredecessor speeds up the takeover when the named member has restarted at a
// new address, as incarnation inc. memberlist ignores the new process until it has
// declared the old process dead, so this function injects a suspicion of the old
// process.
//
// This matters after a mass restart. Only the nodes that did not restart know the old
// processes, and each of them would have to probe all old processes itself, which takes
// minutes in a cluster of 100.
//
// A wrong suspicion is harmless. If the old process is still alive, it refutes the
// suspicion. Members that already know the new process ignore the suspicion as
// outdated.
func (a *Agent) SuspectPredecessor(name string, inc uint64) {
	if floor := swimFloor(inc); floor != 0 {
		a.inject(encode(suspectType, accusation{Incarnation: floor, Node: name, From: a.cfg.Name}))
	}
}
