//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	causalPrefix = "causal/"
	pairOp       = "pair"
)

// A board maps keys to numbers. Each key has a single writer, which writes increasing
// numbers.
type board map[string]int

// causalPutArgs are the arguments of a put: its number, and the board that the writer
// had read before.
type causalPutArgs struct {
	N    int   `json:"n"`
	Seen board `json:"seen"`
}

// A readPair is the result of two consecutive reads of the board at the same node.
type readPair struct{ First, Second board }

// causal returns a workload that checks causal consistency: a write is never visible
// before the writes that it depends on.
func causal() Workload {
	return Workload{
		Name:  "causal",
		About: "in a keyspace with causal order, no write is visible before the writes that its writer had seen",
		Run: func(ctx context.Context, s *Site) error {
			if err := s.enableCausalOrder(ctx); err != nil {
				return err
			}
			type writer struct {
				generation, n int
				seen          *client.RoamingSession
			}
			writers := make([]writer, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				if rng.IntN(2) == 0 {
					s.readTwice(ctx, id, s.Nodes[rng.IntN(len(s.Nodes))])
					return
				}
				w := &writers[id]
				if w.seen == nil {
					w.seen = client.NewSession()
				}
				ctx, cancel := context.WithTimeout(ctx, roamTimeout)
				defer cancel()
				ks, err := s.At(ctx, at)
				if err != nil {
					return
				}
				seen, err := readBoard(ctx, w.seen.Keyspace(ks))
				if err != nil { // the node is down, or has lost writes that the session has seen
					*w = writer{generation: w.generation + 1}
					return
				}
				w.n++
				o := history.Op{Client: id, Name: putOp, Key: fmt.Sprintf("%d.%d", id, w.generation)}
				if s.RecordWrite(ctx, o, at, causalPutArgs{w.n, seen}, func(ks client.Keyspace) (any, error) {
					v, err := w.seen.Keyspace(ks).Put(ctx, causalPrefix+o.Key, []byte(strconv.Itoa(w.n)), s.durablePut())
					return v.String(), err
				}) == history.Unknown { // switch keys, because this put may be applied late and replace a later one
					*w = writer{generation: w.generation + 1}
				}
			})
			return nil
		},
		Check: checkCausal,
	}
}

// readTwice reads the whole board twice at the same node.
func (s *Site) readTwice(ctx context.Context, id int, at Node) {
	s.RecordRead(ctx, history.Op{Client: id, Name: pairOp}, at, nil, func(ks client.Keyspace) (any, error) {
		pid := at.Pid()
		first, err := readBoard(ctx, ks)
		if err != nil {
			return nil, err
		}
		second, err := readBoard(ctx, ks)
		if err == nil && at.Pid() != pid {
			err = errors.New("the node restarted between the reads, and may have lost unsynced replicated writes")
		}
		return readPair{first, second}, err
	})
}

// enableCausalOrder switches the keyspace to causal order and waits until every node
// has the new setting.
func (s *Site) enableCausalOrder(ctx context.Context) error {
	causal := client.OrderCausal
	first, err := s.Nodes[0].Client(ctx)
	if err != nil {
		return err
	}
	if _, err := first.ChangeSettings(ctx, s.Keyspace, client.SettingsChange{Order: &causal}); err != nil {
		return err
	}
	return s.Await(ctx, s.Nodes, time.Minute, "apply the causal order setting", func(n Node) (bool, error) {
		c, err := n.Client(ctx)
		if err != nil {
			return false, err
		}
		now, err := c.Settings(ctx, s.Keyspace)
		return now.Order == causal, err
	})
}

// readBoard reads the current number of every key.
func readBoard(ctx context.Context, ks client.Keyspace) (board, error) {
	b := make(board)
	for e, err := range ks.List(ctx, causalPrefix, nil) {
		if err != nil {
			return nil, err
		}
		n, err := strconv.Atoi(string(e.Value))
		if err != nil {
			return nil, err
		}
		b[strings.TrimPrefix(e.Key, causalPrefix)] = n
	}
	return b, nil
}

// A putID identifies the n-th put of a key.
type putID struct {
	key string
	n   int
}

// checkCausal checks each pair of reads. For every put that the first read returned,
// the second must return that put or a later one, and likewise for every put that its
// writer had seen.
func checkCausal(ops []history.Op) (v check.Verdict) {
	puts := make(map[putID]*history.Op)
	seen := make(map[putID]board)
	for i := range ops {
		if o := &ops[i]; o.Name == putOp {
			var in causalPutArgs
			if err := o.Decode(&in, nil); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			puts[putID{o.Key, in.N}], seen[putID{o.Key, in.N}] = o, in.Seen
		}
	}
	pairs, seenBefore := 0, 0
	for i := range ops {
		o := &ops[i]
		if o.Name != pairOp || o.Outcome != history.OK {
			continue
		}
		var p readPair
		if err := o.Decode(nil, &p); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		pairs++
		when := fmt.Sprintf("%s was read from %v to %v", o.Node, o.Begin, o.End)
		for key, n := range p.First {
			at := putID{key, n}
			if puts[at] == nil || puts[at].Outcome == history.Failed {
				v.AddAnomaly("invented", []int{o.Index}, "%s returned %d for %s, which was never written", o.Node, n, key)
				continue
			}
			if p.Second[key] < n {
				v.AddAnomaly("older after newer", []int{puts[at].Index, o.Index}, "%s returned %d for %s, and then %d; %s; %s", o.Node, n, key, p.Second[key], describe(at, puts[at]), when)
			}
			for other, least := range seen[at] {
				seenBefore++
				if p.Second[other] < least {
					cause := putID{other, least}
					v.AddAnomaly("effect before cause", indexes(puts[cause], puts[at], o), "%s returned %d for %s, whose writer had seen %d for %s, but returned %d for that key (first read: %d); %s; %s; %s",
						o.Node, n, key, least, other, p.Second[other], p.First[other], describe(cause, puts[cause]), describe(at, puts[at]), when)
				}
			}
		}
	}
	if seenBefore == 0 {
		v.Inconclusive("no read returned a write with a causal dependency")
	}
	v.Note("%d writes, %d pairs of reads, %d causal dependencies checked", len(puts), pairs, seenBefore)
	return v
}

// describe reports where and when a put was made, and its version.
func describe(p putID, o *history.Op) string {
	if o == nil {
		return fmt.Sprintf("%d for %s was never written", p.n, p.key)
	}
	version := "unknown version"
	if len(o.Out) > 0 {
		version = "version " + strings.Trim(string(o.Out), `"`)
	}
	return fmt.Sprintf("%d for %s was put at %s from %v to %v (%s, %s)", p.n, p.key, o.Node, o.Begin, o.End, o.Outcome, version)
}

func indexes(ops ...*history.Op) (all []int) {
	for _, o := range ops {
		if o != nil {
			all = append(all, o.Index)
		}
	}
	return all
}
