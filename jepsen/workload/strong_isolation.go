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
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	eventualKeyspace = "free" // eventual keyspace used alongside the strong one
	deadlineMargin   = time.Second
	pollInterval     = 20 * time.Millisecond
)

// isolationArgs are the arguments of an operation of the isolation workload.
type isolationArgs struct {
	Value string `json:"value"`
	// Down is set if the node's process was not running throughout the operation, which
	// excuses a failure.
	Down bool `json:"away,omitempty"`
	// Vague is set if the error of a strong write is neither ErrNoQuorum nor
	// ErrUnknownOutcome.
	Vague bool `json:"vague,omitempty"`
}

// isolation returns a workload that checks that the loss of a quorum affects only the
// strong keyspace: eventual keyspaces keep serving at every running node, and strong
// writes return within their deadline.
func isolation() Workload {
	return Workload{
		Name:      "isolation",
		About:     "without a quorum, strong writes fail in time with a specific error, and eventual keyspaces keep serving",
		Processes: true,
		Strong:    true,

		RequiredFault: "kill-majority",
		Run: func(ctx context.Context, s *Site) error {
			var wg sync.WaitGroup
			defer wg.Wait()
			monitoring, stop := context.WithCancel(context.WithoutCancel(ctx)) // canceled only after all operations have returned
			defer stop()
			monitors := make([]downtimeMonitor, len(s.Nodes))
			for i, n := range s.Nodes {
				wg.Go(func() { monitors[i].run(monitoring, s, n) })
			}
			written := make([]int, s.Clients*len(s.Nodes))
			s.EachClient(ctx, func(ctx context.Context, id int, at Node, rng *rand.Rand) {
				written[id]++
				value := &isolationArgs{Value: fmt.Sprintf("%d.%d", id, written[id])}
				call, name, key := s.writeEventual, "eventual", fmt.Sprintf("f/%d", id)
				if rng.IntN(4) == 0 {
					call, name, key = s.writeStrong, "strong", fmt.Sprintf("q/%d/%d", id, written[id])
				}
				o := history.Op{Client: id, Node: at.String(), Name: name, Key: key}
				s.record(ctx, o, value, func() (any, history.Outcome, error) {
					begin := s.History.Now()
					err := call(ctx, at, key, value.Value)
					value.Down = err != nil && monitors[id%len(s.Nodes)].downSince(monitoring, s, begin)
					value.Vague = err != nil && !errors.Is(err, client.ErrNoQuorum) && !errors.Is(err, client.ErrUnknownOutcome)
					return nil, OutcomeOf(err), err
				})
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, finishTimeout)
			defer cancel()
			s.recordStrong(ctx, -1, s.Nodes[0], "written", "", nil, func(ks client.Strong) (any, error) {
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

// writeEventual writes to the eventual keyspace at a node and reads the value back.
func (s *Site) writeEventual(ctx context.Context, at Node, key, value string) error {
	c, err := at.Client(ctx)
	if err != nil {
		return err
	}
	ks, err := c.Keyspace(ctx, eventualKeyspace)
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

// writeStrong writes to the strong keyspace.
func (s *Site) writeStrong(ctx context.Context, at Node, key, value string) error {
	ks, err := s.Strong(ctx, at)
	if err == nil {
		_, err = ks.Put(ctx, key, []byte(value), nil)
	}
	return err
}

// A downtimeMonitor tracks the last time at which a node was down.
type downtimeMonitor struct {
	mu       sync.Mutex // protects the fields below
	polled   time.Duration
	lastDown time.Duration // last poll at which the node was down; 0 if never
}

// run polls the node until ctx is done. A process that has just started or resumed
// counts as down until it is ready, and the workload's client has had time to reconnect.
func (a *downtimeMonitor) run(ctx context.Context, s *Site, n Node) {
	served := uint64(0) // the Node.State counter at which the node was last ready
	for ctx.Err() == nil {
		now := s.History.Now()
		state, runs := n.State()
		a.note(now, runs && served == state)
		if runs && served != state {
			attempt, cancel := context.WithTimeout(ctx, time.Second)
			if ready, err := inLab(n).Ready(attempt); ready && err == nil {
				awaitReconnect(ctx, n)
				served = state
			}
			cancel()
			a.note(s.History.Now(), false)
		}
		wait.Sleep(ctx, pollInterval)
	}
}

// awaitReconnect waits up to a second until the shared client of n gets an answer. While that
// client backs off, its calls fail with the error of its last dial, even if the node is ready.
func awaitReconnect(ctx context.Context, n Node) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for {
		c, err := n.Client(ctx)
		if err == nil {
			_, err = c.Status(ctx)
		}
		if err == nil || wait.Sleep(ctx, pollInterval) != nil {
			return
		}
	}
}

func (a *downtimeMonitor) note(now time.Duration, here bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.polled = now; !here {
		a.lastDown = now
	}
}

// downSince reports whether the node was down at any time since begin. It waits for the
// next poll, because an operation can fail before the monitor notices the outage.
func (a *downtimeMonitor) downSince(ctx context.Context, s *Site, begin time.Duration) bool {
	for now := s.History.Now(); ; wait.Sleep(ctx, pollInterval/4) {
		a.mu.Lock()
		looked, last := a.polled, a.lastDown
		a.mu.Unlock()
		if looked > now {
			return last > 0 && last+2*pollInterval >= begin
		}
	}
}

// checkIsolation checks the history of the isolation workload. The result is
// inconclusive unless some strong write failed for lack of a quorum.
func checkIsolation(ops []history.Op) (v check.Verdict) {
	errs := make(map[bool]int) // unsuccessful strong writes: true if rejected, false if indeterminate
	refused, applied := make(map[string]int), make(map[string]bool)
	served, strong := 0, 0
	for i := range ops {
		o := &ops[i]
		if o.Name == "written" {
			var all []string
			if err := o.Decode(nil, &all); err != nil || o.Outcome != history.OK {
				v.Inconclusive("final read failed: %s %v", o.Error, err)
			}
			for _, key := range all {
				applied[key] = true
			}
			continue
		}
		var in isolationArgs
		if err := o.Decode(&in, nil); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		if took := o.End - o.Begin; took > opTimeout+deadlineMargin && !in.Down {
			v.AddAnomaly("late answer", []int{i}, "%s write at %s took %v, but its deadline was %v", o.Name, o.Node, took, opTimeout)
		}
		switch {
		case o.Name == "eventual" && o.Outcome == history.OK:
			served++
		case o.Name == "eventual" && !in.Down:
			v.AddAnomaly("not available", []int{i}, "eventual write at %s failed: %s", o.Node, o.Error)
		case o.Name == "strong" && o.Outcome == history.OK:
			strong++
		case o.Name == "strong" && !in.Down:
			if errs[o.Outcome == history.Failed]++; in.Vague {
				v.AddAnomaly("vague error", []int{i}, "strong write at %s: %s", o.Node, o.Error)
			}
			if o.Outcome == history.Failed {
				refused[o.Key] = i
			}
		}
	}
	for key, i := range refused {
		if applied[key] {
			v.AddAnomaly("refused and applied", []int{i}, "%s was written, although its client received the error: %s", key, ops[i].Error)
		}
	}
	if served == 0 || strong == 0 || errs[true]+errs[false] == 0 {
		v.Inconclusive("too few operations: %d eventual and %d strong writes succeeded, and %d strong writes did not", served, strong, errs[true]+errs[false])
	}
	v.Note("without a quorum, %d strong writes were rejected and %d were indeterminate; %d eventual writes succeeded", errs[true], errs[false], served)
	return v
}
