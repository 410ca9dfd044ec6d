//go:build linux

package workload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	// deleteAge is the age at which a key may be deleted. It is longer than most
	// faults, so a node that returns from a fault still has the key.
	deleteAge = 4 * time.Second
	// quietTime is how long to wait for delayed effects after the workload, such as a
	// deleted key that reappears while the cluster is idle.
	quietTime = 2 * time.Second
)

// deletes returns a workload that checks that deleted keys are not resurrected. Keys
// are replicated to every node, and then deleted while some node is partitioned or has
// an old disk.
func deletes() Workload {
	return Workload{
		Name:  "deletes",
		About: "deleted keys stay deleted when a node returns from a partition or with an old disk",
		Run: func(ctx context.Context, s *Site) error {
			type writtenKey struct {
				name string
				at   time.Time
				seen client.Token
			}
			var names atomic.Int64
			mine := make([][]writtenKey, s.Clients*len(s.Nodes)) // each client's keys, oldest first
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if len(mine[id]) > 0 && time.Since(mine[id][0].at) > deleteAge && rng.IntN(3) > 0 {
					k := mine[id][0]
					mine[id] = mine[id][1:]
					if rng.IntN(4) > 0 { // the remaining quarter is never deleted
						s.deleteKey(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))], "old/", item{Name: k.name, Seen: true}, k.seen)
					}
					return
				}
				name := fmt.Sprint(names.Add(1))
				seen, o := s.putKey(ctx, id, at, "old/", item{Name: name}, s.durablePut())
				if o == history.OK && rng.IntN(4) == 0 {
					seen, o = s.putSibling(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))], "old/", name, seen)
				}
				if o == history.OK {
					mine[id] = append(mine[id], writtenKey{name, time.Now(), seen})
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			for range 2 {
				s.EachNode(ctx, func(ctx context.Context, at Node) { s.listKeys(ctx, at, "old/") })
				wait.Sleep(ctx, quietTime)
			}
			return nil
		},
		Check: checkInventory,
	}
}

// putKey puts an item as a key whose value is its name, and returns a consistency token
// for the write.
func (s *Site) putKey(ctx context.Context, id int, at Node, prefix string, t item, o *client.PutOptions) (seen client.Token, outcome history.Outcome) {
	outcome = s.RecordWrite(ctx, history.Op{Client: id, Name: addOp, Key: prefix}, at, t, func(ks client.Keyspace) (any, error) {
		version, err := ks.Put(ctx, prefix+t.Name, []byte(t.Name), o)
		seen = version.Token()
		return nil, err
	})
	return seen, outcome
}

// putSibling puts a key again at a node that may not have the first put, which can
// create a sibling. It returns a consistency token that covers both puts, so that a
// later delete removes both.
func (s *Site) putSibling(ctx context.Context, id int, at Node, prefix, name string, seen client.Token) (both client.Token, outcome history.Outcome) {
	outcome = s.RecordWrite(ctx, history.Op{Client: id, Name: "put beside", Key: prefix}, at, item{Name: name}, func(ks client.Keyspace) (any, error) {
		version, err := ks.Put(ctx, prefix+name, []byte(name), s.durablePut())
		if err == nil {
			both, err = seen.Join(version.Token())
		}
		return nil, err
	})
	return both, outcome
}

// deleteKey deletes a key, after waiting until the node has the writes covered by seen.
func (s *Site) deleteKey(ctx context.Context, id int, at Node, prefix string, t item, seen client.Token) {
	s.RecordWrite(ctx, history.Op{Client: id, Name: removeOp, Key: prefix}, at, t, func(ks client.Keyspace) (any, error) {
		_, err := ks.Delete(ctx, prefix+t.Name, &client.DeleteOptions{Durable: true, Acks: s.Acks, After: seen})
		return nil, err
	})
}

// listKeys records a final read of the keys under prefix. A key whose value differs
// from its name is listed as "name = value".
func (s *Site) listKeys(ctx context.Context, at Node, prefix string) {
	s.RecordRead(ctx, history.Op{Client: finalClient, Name: listOp, Key: prefix}, at, nil, func(ks client.Keyspace) (any, error) {
		all := []string{}
		for e, err := range ks.List(ctx, prefix, nil) {
			if err != nil {
				return nil, err
			}
			name := e.Key[len(prefix):]
			if string(e.Value) != name {
				name += " = " + string(e.Value)
			}
			all = append(all, name)
		}
		return all, nil
	})
}
