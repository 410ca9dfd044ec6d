//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

// setKeys is the number of sets that clients share.
const setKeys = 8

// set returns a workload for add-wins sets. An element that was added and never removed
// must be present, and one whose addition was observed by a removal must be absent.
func set() Workload {
	return Workload{
		Name:  "set",
		About: "add-wins sets lose no added element and resurrect no removed element",
		Run: func(ctx context.Context, s *Site) error {
			var added atomic.Int64
			mine := make([][]element, s.Clients*len(s.Nodes)) // the elements that each client added
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				newElement := func() element {
					return element{key: fmt.Sprintf("set/%d", rng.IntN(setKeys)), value: fmt.Sprintf("%d.%d", id, added.Add(1))}
				}
				switch dice := rng.IntN(8); {
				case len(s.Nodes) > 1 && rng.IntN(25) == 0:
					s.concurrentAddRemove(ctx, id, at, s.Others(at)[rng.IntN(len(s.Nodes)-1)], newElement())
				case dice == 0:
					s.removeAny(ctx, id, fmt.Sprintf("set/%d", rng.IntN(setKeys)), at, s.Nodes[rng.IntN(len(s.Nodes))], rng)
				case dice < 3 && len(mine[id]) > 0:
					last := len(mine[id]) - 1
					e := mine[id][last]
					mine[id] = mine[id][:last]
					s.removeSeen(ctx, id, at, e)
				default:
					if e := newElement(); s.add(ctx, id, at, &e) == history.OK {
						mine[id] = append(mine[id], e)
					}
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			s.EachNode(ctx, func(ctx context.Context, at Node) {
				for k := range setKeys {
					s.listElements(ctx, at, fmt.Sprintf("set/%d", k))
				}
			})
			return nil
		},
		Check: checkInventory,
	}
}

// An element is a member of the set stored under key. Each value is added as a new
// element at most once.
type element struct {
	key, value string
	seen       client.Token // consistency token of the addition
}

// add adds an element and stores the consistency token of the addition in e.
func (s *Site) add(ctx context.Context, id int, at Node, e *element) history.Outcome {
	return s.RecordWrite(ctx, history.Op{Client: id, Name: addOp, Key: e.key}, at, item{Name: e.value}, func(ks client.Keyspace) (any, error) {
		version, err := s.update(ctx, ks, client.Change{Verb: client.VerbSetAdd, Key: e.key, Path: []string{e.value}})
		e.seen = version.Token()
		return nil, err
	})
}

// removeSeen removes an element, after waiting until the node has its addition.
func (s *Site) removeSeen(ctx context.Context, id int, at Node, e element) {
	s.RecordWrite(ctx, history.Op{Client: id, Name: removeOp, Key: e.key}, at, item{Name: e.value, Seen: true}, func(ks client.Keyspace) (any, error) {
		_, err := ks.Update(ctx, []client.Change{{Verb: client.VerbSetRemove, Key: e.key, Path: []string{e.value}}},
			&client.UpdateOptions{Durable: true, Acks: s.Acks, After: e.seen})
		return nil, err
	})
}

// concurrentAddRemove adds an element at one node, adds it again at a second node, and
// removes it at the first. If the first node confirms that it has not received the
// second addition, as during a partition, the addition wins and the element must stay.
func (s *Site) concurrentAddRemove(ctx context.Context, id int, other, at Node, e element) {
	if s.add(ctx, id, other, &e) != history.OK {
		return
	}
	var again client.Token
	if s.RecordWrite(ctx, history.Op{Client: id, Name: againOp, Key: e.key}, at, item{Name: e.value}, func(ks client.Keyspace) (any, error) {
		version, err := s.update(ctx, ks, client.Change{Verb: client.VerbSetAdd, Key: e.key, Path: []string{e.value}})
		again = version.Token()
		return nil, err
	}) != history.OK {
		return
	}
	in := &item{Name: e.value}
	s.RecordWrite(ctx, history.Op{Client: id, Name: removeOp, Key: e.key}, other, in, func(ks client.Keyspace) (any, error) {
		_, err := s.update(ctx, ks, client.Change{Verb: client.VerbSetRemove, Key: e.key, Path: []string{e.value}})
		in.Unaware = err == nil && s.unaware(ctx, other, again)
		return nil, err
	})
}

// removeAny reads some elements at one node, whichever client added them, and removes
// one of them at another node.
func (s *Site) removeAny(ctx context.Context, id int, key string, from, at Node, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, roamTimeout)
	defer cancel()
	ks, err := s.At(ctx, from)
	if err != nil {
		return
	}
	var seen client.Token
	var some []string
	for e, err := range ks.Elements(ctx, key, &client.ElementsOptions{Type: client.TypeSet, Limit: 16, Token: &seen}) {
		if err != nil {
			return // the node is down, or the set is empty
		}
		some = append(some, e.Path[0])
	}
	if len(some) == 0 {
		return
	}
	s.removeSeen(ctx, id, at, element{key, some[rng.IntN(len(some))], seen})
}

// listElements records a final read of a whole set.
func (s *Site) listElements(ctx context.Context, at Node, key string) {
	s.RecordRead(ctx, history.Op{Client: finalClient, Name: listOp, Key: key}, at, nil, func(ks client.Keyspace) (any, error) {
		all := []string{}
		for e, err := range client.SetOf(ks, key).Elements(ctx) {
			if err != nil {
				return nil, err
			}
			all = append(all, e)
		}
		return all, nil
	})
}
