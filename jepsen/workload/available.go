//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

// A nodeState describes the node's process during an operation. It is recorded as the
// operation's argument, and is complete only when the operation returns.
type nodeState struct {
	Mark uint64 `json:"mark"` // the counter from Node.State, which changes with every start, exit and signal
	// Disrupted is set if the node was not running throughout, or failed the operation
	// because a fault had filled its disk, made it hang, or starved its process.
	Disrupted bool `json:"upset,omitempty"`
}

// available returns a workload that checks that every running node serves local reads
// and writes during any partition.
func available() Workload {
	return Workload{
		Name:  "available",
		About: "every live node serves 99.9% of local reads and writes, in any partition",
		Run: func(ctx context.Context, s *Site) error {
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				key := fmt.Sprintf("available/%d", rng.IntN(1000))
				value := []byte(fmt.Sprint(rng.Uint64()))
				switch rng.IntN(4) {
				case 0:
					s.localOp(ctx, id, at, putOp, func(ks client.Keyspace) error {
						_, err := ks.Put(ctx, key, value, nil)
						return err
					})
				case 1:
					s.localOp(ctx, id, at, deleteOp, func(ks client.Keyspace) error {
						_, err := ks.Delete(ctx, key, nil)
						return err
					})
				default:
					s.localOp(ctx, id, at, getOp, func(ks client.Keyspace) error {
						_, err := ks.Get(ctx, key, nil)
						return err
					})
				}
			})
			return nil
		},
		Check: checkAvailable,
	}
}

// localOp performs and records one local operation, along with whether the node was
// running.
func (s *Site) localOp(ctx context.Context, id int, at Node, name string, do func(client.Keyspace) error) {
	before, ran := at.State()
	full, starved := at.Full(), isStarved(at)
	in := &nodeState{Mark: before, Disrupted: !ran}
	s.record(ctx, history.Op{Client: id, Node: at.String(), Name: name}, in, func() (any, history.Outcome, error) {
		ks, err := s.At(ctx, at)
		if err == nil {
			err = do(ks)
		}
		if errors.Is(err, client.ErrNotFound) {
			err = nil
		}
		if after, _ := at.State(); after != before || errors.Is(err, client.ErrFull) && (full || at.Full()) {
			in.Disrupted = true
		}
		if disk, ok := at.(interface{ DiskHung() bool }); ok && errors.Is(err, client.ErrUnknownOutcome) && disk.DiskHung() {
			in.Disrupted = true
		}
		if OutcomeOf(err) == history.Unknown && (starved || isStarved(at)) {
			in.Disrupted = true
		}
		return nil, OutcomeOf(err), err
	})
}

// isStarved reports whether a fault pauses the node's process, possibly for longer than a request's timeout.
func isStarved(n Node) bool {
	process, ok := n.(interface{ Starved() bool })
	return ok && process.Starved()
}

// startupTimeout is how long a node may take to serve its first request after it starts
// or resumes.
const startupTimeout = 10 * time.Second

// An epoch is a period in which a node's process did not start, exit or receive a
// signal.
type epoch struct {
	node string
	mark uint64
}

// checkAvailable checks each node's success rate, counting from the first successful
// operation of each epoch. That operation must come within startupTimeout.
func checkAvailable(ops []history.Op) (v check.Verdict) {
	type tally struct {
		good int
		took []time.Duration
		bad  []int
	}
	firstRequest, firstSuccess := make(map[epoch]time.Duration), make(map[epoch]time.Duration) // time of the first request and first success
	nodes := make(map[string]*tally)
	epochs := make([]*epoch, len(ops)) // epoch of each operation; nil if the node was disrupted
	for i := range ops {
		o := &ops[i]
		var in nodeState
		if err := o.Decode(&in, nil); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		if nodes[o.Node] == nil {
			nodes[o.Node] = &tally{}
		}
		if in.Disrupted {
			continue
		}
		e := epoch{o.Node, in.Mark}
		epochs[i] = &e
		if first, known := firstRequest[e]; !known || o.Begin < first {
			firstRequest[e] = o.Begin
		}
		if first, known := firstSuccess[e]; o.Outcome == history.OK && (!known || o.End < first) {
			firstSuccess[e] = o.End
		}
	}
	late := make(map[epoch]bool)
	for i := range ops {
		o, e := &ops[i], epochs[i]
		if e == nil {
			continue
		}
		t := nodes[o.Node]
		first, serves := firstSuccess[*e]
		switch {
		case o.Outcome == history.OK:
			t.good++
			t.took = append(t.took, o.End-o.Begin)
		case serves && o.Begin >= first:
			t.bad = append(t.bad, o.Index)
		case o.End-firstRequest[*e] > startupTimeout && !late[*e]:
			late[*e] = true
			v.AddAnomaly("unavailable", []int{o.Index}, "%s still serves nothing %v after it started or resumed: %s", o.Node, o.End-firstRequest[*e], o.Error)
		}
	}
	if len(nodes) == 0 {
		v.Inconclusive("the history has no operations")
	}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		t := nodes[name]
		if t.good == 0 {
			v.Inconclusive("%s served no operation while it was running", name)
			continue
		}
		if len(t.bad)*1000 > t.good+len(t.bad) {
			v.AddAnomaly("unavailable", t.bad[:min(len(t.bad), 10)], "%s failed %d of %d operations while it was running", name, len(t.bad), t.good+len(t.bad))
		}
		slices.Sort(t.took)
		v.Note("%s: %d succeeded, %d failed; latency p50 %v, p99 %v, max %v", name, t.good, len(t.bad),
			t.took[len(t.took)/2].Round(10*time.Microsecond), t.took[len(t.took)*99/100].Round(10*time.Microsecond), t.took[len(t.took)-1].Round(10*time.Microsecond))
	}
	return v
}
