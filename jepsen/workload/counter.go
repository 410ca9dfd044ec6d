//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	// Clients share sumKeys counters that are never reset and resetKeys counters that
	// are. There are enough of the latter that each is in use for about a second, and
	// so is likely to span the start of a fault.
	sumKeys, resetKeys = 4, 40
	// resetKeyOps is the number of operations after which a resettable counter is
	// retired. With more, the checker could not tell their effects apart.
	resetKeyOps = 12
)

// Operation names that checkCounter uses.
const (
	resetOp = "reset"
	valueOp = "value"
)

// counter returns a workload that adds random 40-bit deltas to counters. The deltas are
// large enough that a lost or duplicated one shows in the sum regardless of the others.
func counter() Workload {
	return Workload{
		Name:  "counter",
		About: "a counter includes every increment exactly once, except those that a reset has observed",
		Run: func(ctx context.Context, s *Site) error {
			shared := newKeyRotation(sumKeys + resetKeys)
			var known incrementLog
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				slot := rng.IntN(sumKeys)
				if rng.IntN(2) == 0 {
					slot = sumKeys + rng.IntN(resetKeys)
				}
				key := fmt.Sprintf("counter/%s", shared.key(slot))
				o := history.Op{Client: id, Name: addOp, Key: key}
				c := client.Change{Verb: client.VerbCounterAdd, Key: key, N: rng.Int64N(1<<41) - 1<<40}
				in := counterArgs{N: c.N, Durable: s.disksSurvive()}
				options := client.UpdateOptions{Durable: true, Acks: s.Acks}
				if slot >= sumKeys && rng.IntN(6) == 0 {
					o.Name, c.Verb, c.N, in.N = resetOp, client.VerbCounterReset, 0, 0
					options.After, in.Saw = known.get(key)
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, roamTimeout)
					defer cancel()
				}
				outcome := s.RecordWrite(ctx, o, at, in, func(ks client.Keyspace) (any, error) {
					version, err := ks.Update(ctx, []client.Change{c}, &options)
					if err == nil && slot >= sumKeys && o.Name == addOp {
						known.add(key, c.N, version)
					}
					return nil, err
				})
				switch {
				case outcome == history.Failed:
				case slot >= sumKeys:
					shared.used(slot, resetKeyOps)
				case outcome == history.Unknown:
					shared.used(slot, maxIndeterminate/2)
				}
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			s.EachNode(ctx, func(ctx context.Context, at Node) { s.readCounters(ctx, at) })
			return nil
		},
		Check: checkCounter,
	}
}

// counterArgs are the arguments of an increment or a reset.
type counterArgs struct {
	N int64 `json:"n,omitempty"`
	// Durable is set if the node has the write on disk once it is acknowledged, and no
	// fault can take it away.
	Durable bool `json:"keeps,omitempty"`
	// Saw lists the deltas of the increments that a reset waited for.
	Saw []int64 `json:"saw,omitempty"`
}

// An incrementLog tracks the acknowledged increments of each counter, so that a reset
// can wait for them. It is safe for concurrent use.
type incrementLog struct {
	mu    sync.Mutex // protects byKey
	byKey map[string]increments
}

type increments struct {
	seen  client.Token
	added []int64
}

// add records an increment, unless the counter's consistency token would grow too
// large.
func (a *incrementLog) add(key string, n int64, version client.Version) {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.byKey[key]
	seen, err := p.seen.Join(version.Token())
	if err != nil {
		return
	}
	if a.byKey == nil {
		a.byKey = make(map[string]increments)
	}
	a.byKey[key] = increments{seen, append(slices.Clip(p.added), n)}
}

func (a *incrementLog) get(key string) (seen client.Token, added []int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.byKey[key].seen, a.byKey[key].added
}

// readCounters reads all counters at a node.
func (s *Site) readCounters(ctx context.Context, at Node) {
	s.RecordRead(ctx, history.Op{Client: finalClient, Name: valueOp}, at, nil, func(ks client.Keyspace) (any, error) {
		all := make(map[string]int64)
		for e, err := range ks.List(ctx, "counter/", &client.ListOptions{KeysOnly: true}) {
			if err != nil {
				return nil, err
			}
			value, err := client.CounterOf(ks, e.Key).Value(ctx)
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				return nil, err
			}
			all[e.Key] = value
		}
		return all, nil
	})
}

// A keyRotation hands out shared keys and retires each one after a number of uses, so
// that the history of any key stays small enough to check. It is safe for concurrent
// use.
type keyRotation struct {
	mu    sync.Mutex // protects slots
	slots []struct{ generation, uses int }
}

func newKeyRotation(slots int) *keyRotation {
	return &keyRotation{slots: make([]struct{ generation, uses int }, slots)}
}

// key returns the current key of a slot.
func (r *keyRotation) key(slot int) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprintf("%d.%d", slot, r.slots[slot].generation)
}

// used counts one use of a slot's key, and retires the key after limit uses.
func (r *keyRotation) used(slot, limit int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	at := &r.slots[slot]
	if at.uses++; at.uses >= limit {
		at.generation, at.uses = at.generation+1, 0
	}
}

// keys returns all current and retired keys, sorted.
func (r *keyRotation) keys() (all []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for slot, at := range r.slots {
		for g := range at.generation + 1 {
			all = append(all, fmt.Sprintf("%d.%d", slot, g))
		}
	}
	slices.Sort(all)
	return all
}
