//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
)

const (
	freeKeyspace = "free" // the eventual one beside the strong one
	answerMargin = time.Second
	lookEvery    = 20 * time.Millisecond
)

// A local is an operation at one node of which nobody else is needed.
type local struct {
	Value string `json:"value"`
	// Away says that the process of the node did not run all the time: it is no wonder if it did not answer.
	Away bool `json:"away,omitempty"`
	// Vague says that the error does not tell what became of a strong write.
	Vague bool `json:"vague,omitempty"`
}

// isolation: whatever happens to the strong keyspace, eventual ones serve at every node that runs, and strong calls end in time.
func isolation() Workload {
	return Workload{
		Name:   "isolation",
		About:  "without a quorum strong writes end in time, with an error that says so, and eventual keyspaces serve as ever",
		Strong: true,

		RequiredFault: "kill-majority",
		Run: func(ctx context.Context, s *Site) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			looking, stop := context.WithCancel(context.WithoutCancel(ctx)) // until all operations have ended
			defer stop()
			away := make([]absence, len(s.Nodes))
			for i, n := range s.Nodes {
				wg.Go(func() { away[i].look(looking, s, n) })
			}
			written := make([]int, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at *lab.Node, rng *rand.Rand) {
				written[id]++
				value := &local{Value: fmt.Sprintf("%d.%d", id, written[id])}
				call, name, key := s.free, "eventual", fmt.Sprintf("f/%d", id)
				if rng.IntN(4) == 0 {
					call, name, key = s.bound, "strong", fmt.Sprintf("q/%d/%d", id, written[id])
				}
				o := history.Op{Client: id, Node: at.Name, Name: name, Key: key}
				s.ask(ctx, o, value, func() (any, history.Outcome, error) {
					begin := s.History.Now()
					err := call(ctx, at, key, value.Value)
					value.Away = err != nil && away[id%len(s.Nodes)].since(looking, s, begin)
					value.Vague = err != nil && !errors.Is(err, client.ErrNoQuorum) && !errors.Is(err, client.ErrUnknownOutcome)
					return nil, OutcomeOf(err), err
				})
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, finishTime)
			defer cancel()
			s.do(ctx, -1, s.Nodes[0], "written", "", nil, func(ks client.Strong) (any, error) {
				all := []string{}
				for e, err := range ks.List(ctx, "q/", nil) {
					if err != nil {
						return nil, noEffect{err}
					}
					all = append(all, e.Key)
				}
				return all, nil
			})
			return nil
		},
		Check: checkIsolation,
	}
}

// free writes to the eventual keyspace at a node, and reads what it wrote there.
func (s *Site) free(ctx context.Context, at *lab.Node, key, value string) error {
	c, err := at.Client(ctx)
	if err != nil {
		return err
	}
	ks, err := c.Keyspace(ctx, freeKeyspace)
	if err != nil {
		return err
	}
	if _, err := ks.Put(ctx, key, []byte(value), nil); err != nil {
		return err
	}
	e, err := ks.Get(ctx, key, nil)
	if err == nil && string(e.Value) != value {
		err = fmt.Errorf("read %q after writing %q", e.Value, value)
	}
	return err
}

// bound writes to the strong keyspace.
func (s *Site) bound(ctx context.Context, at *lab.Node, key, value string) error {
	ks, err := s.Strong(ctx, at)
	if err == nil {
		_, err = ks.Put(ctx, key, []byte(value), nil)
	}
	return err
}

// An absence is the last time at which the process of a node did not run.
type absence struct {
	mu     sync.Mutex // protects the fields below
	looked time.Duration
	last   time.Duration // 0: never
}

// look notes it until ctx ends. A process that begins counts as absent until its node has answered.
func (a *absence) look(ctx context.Context, s *Site, n *lab.Node) {
	served := uint64(0) // the state in which it has
	for ctx.Err() == nil {
		now := s.History.Now()
		state, runs := n.State()
		a.note(now, runs && served == state)
		if runs && served != state {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			if ready, err := n.Ready(attempt); ready && err == nil {
				served = state
			}
			cancel()
			a.note(s.History.Now(), false)
		}
		rest(ctx, lookEvery)
	}
}

func (a *absence) note(now time.Duration, here bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.looked = now; !here {
		a.last = now
	}
}

// since reports whether the node was away at begin or later. It waits for the next look: an operation fails sooner than that is seen.
func (a *absence) since(ctx context.Context, s *Site, begin time.Duration) bool {
	for now := s.History.Now(); ; rest(ctx, lookEvery/4) {
		a.mu.Lock()
		looked, last := a.looked, a.last
		a.mu.Unlock()
		if looked > now {
			return last > 0 && last+2*lookEvery >= begin
		}
	}
}

// checkIsolation needs a time without quorum to prove something.
func checkIsolation(ops []history.Op) (v check.Verdict) {
	errs := make(map[bool]int) // of strong writes: refused, or of unknown end
	refused, applied := make(map[string]int), make(map[string]bool)
	served, strong := 0, 0
	for i := range ops {
		o := &ops[i]
		if o.Name == "written" {
			var all []string
			if err := o.Decode(nil, &all); err != nil || o.Outcome != history.OK {
				v.Unsure("what was written in the end: %s %v", o.Error, err)
			}
			for _, key := range all {
				applied[key] = true
			}
			continue
		}
		var in local
		if err := o.Decode(&in, nil); err != nil {
			v.Unsure("%v", err)
			return v
		}
		if took := o.End - o.Begin; took > opTimeout+answerMargin && !in.Away {
			v.Found("late answer", []int{i}, "%s at %s took %v, its time was %v", o.Name, o.Node, took, opTimeout)
		}
		switch {
		case o.Name == "eventual" && o.Outcome == history.OK:
			served++
		case o.Name == "eventual" && !in.Away:
			v.Found("not available", []int{i}, "an eventual keyspace at %s: %s", o.Node, o.Error)
		case o.Name == "strong" && o.Outcome == history.OK:
			strong++
		case o.Name == "strong" && !in.Away:
			if errs[o.Outcome == history.Failed]++; in.Vague {
				v.Found("vague error", []int{i}, "a strong write at %s: %s", o.Node, o.Error)
			}
			if o.Outcome == history.Failed {
				refused[o.Key] = i
			}
		}
	}
	for key, i := range refused {
		if applied[key] {
			v.Found("refused and applied", []int{i}, "%s was written: its writer was told %s", key, ops[i].Error)
		}
	}
	if served == 0 || strong == 0 || errs[true]+errs[false] == 0 {
		v.Unsure("%d writes of eventual and %d of strong keyspaces succeeded, and %d of the latter did not", served, strong, errs[true]+errs[false])
	}
	v.Note("without quorum %d strong writes were refused, %d ended unknown; %d eventual ones succeeded", errs[true], errs[false], served)
	return v
}
