//go:build linux

package workload

import (
	"context"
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
	electionName    = "chief"
	campaignTimeout = 20 * time.Second // how long a candidate waits to win
	maxTerm         = 200 * time.Millisecond
	observed        = "observed" // operation name; the result is an observedLeader
)

// An observedLeader is the winner of an election, as reported to an observer.
type observedLeader struct {
	Claim string `json:"claim"`
	Token uint64 `json:"token"`
}

// elections returns a workload that checks that an election has one leader at a time,
// and that observers see the leaders in order.
func elections() Workload {
	return Workload{
		Name:   "election",
		About:  "an election has one leader at a time, and observers see the leaders in order",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			var wg sync.WaitGroup
			for i, at := range s.Nodes {
				wg.Go(func() { s.observe(ctx, s.Clients*len(s.Nodes)+i, at) })
			}
			s.EachTurn(ctx, func(id, turn int, at Node, rng *rand.Rand) {
				s.campaign(ctx, id, at, fmt.Sprintf("c%d/%d", id, turn), rng)
			})
			wg.Wait()
			return nil
		},
		Check: func(ops []history.Op) check.Verdict {
			v := check.Grants(ops)
			v.Merge(checkObservers(ops))
			return v
		},
	}
}

// campaign wins the election once, and leads for a random time or until it loses the
// leadership.
func (s *Site) campaign(ctx context.Context, id int, at Node, claim string, rng *rand.Rand) {
	o := history.Op{Client: id, Node: at.String(), Name: check.Hold, Key: electionName}
	g := &check.Grant{Claim: claim}
	s.History.Do(o, g, func() (any, history.Outcome, error) {
		waiting, cancel := context.WithTimeout(ctx, campaignTimeout)
		defer cancel()
		ks, err := s.Strong(waiting, at)
		if err != nil {
			return nil, history.Failed, err
		}
		g.Requested = s.History.Now()
		won, err := ks.Campaign(waiting, electionName, []byte(claim), &client.LockOptions{TTL: lockTTL})
		if err != nil {
			return nil, OutcomeOf(err), err
		}
		g.Token, g.Granted = uint64(won.Token()), s.History.Now()
		g.HeldUntil = g.Granted
		end := time.NewTimer(time.Duration(rng.Int64N(int64(maxTerm))))
		defer end.Stop()
		for over := false; !over; {
			looked := s.History.Now()
			select {
			case <-won.Lost():
				over = true
				continue
			default:
				g.HeldUntil = looked
			}
			select {
			case <-end.C:
				over = true
			case <-time.After(5 * time.Millisecond):
			}
		}
		resigning, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
		defer cancel()
		won.Unlock(resigning) // if this fails, the leadership ends with the lease session
		return nil, history.OK, nil
	})
}

// observe records every leader that an observer at a node is notified of, until ctx is
// done.
func (s *Site) observe(ctx context.Context, id int, at Node) {
	for ctx.Err() == nil {
		ks, err := s.Strong(ctx, at)
		if err != nil {
			return
		}
		o, err := ks.Observe(ctx, electionName)
		if err != nil {
			return
		}
		for err == nil {
			s.History.Do(history.Op{Client: id, Node: at.String(), Name: observed, Key: electionName}, nil, func() (any, history.Outcome, error) {
				var l client.Leader
				if l, err = o.Next(ctx); err != nil {
					return nil, history.Failed, err
				}
				if !l.Known || !l.Elected {
					return observedLeader{}, history.OK, nil
				}
				return observedLeader{string(l.Value), uint64(l.Token)}, history.OK, nil
			})
		}
		o.Close()
		wait.Sleep(ctx, 50*time.Millisecond)
	}
}

// checkObservers checks that each observer sees nondecreasing fencing tokens, and only
// leaders that won or may have won with those tokens.
func checkObservers(ops []history.Op) (v check.Verdict) {
	won := make(map[observedLeader]bool)
	tried := make(map[string]bool) // claims whose campaign did not report success
	for i := range ops {
		if o := &ops[i]; o.Name == check.Hold {
			var g check.Grant
			if err := o.Decode(&g, nil); err != nil {
				v.Inconclusive("%v", err)
				return v
			}
			won[observedLeader{g.Claim, g.Token}] = o.Outcome == history.OK
			tried[g.Claim] = o.Outcome != history.OK
		}
	}
	seen, last := 0, make(map[int]int) // last maps each observer to the index of its latest observation of a leader
	tokens := make(map[int]uint64)
	for i := range ops {
		o := &ops[i]
		if o.Name != observed || o.Outcome != history.OK {
			continue
		}
		var c observedLeader
		if err := o.Decode(nil, &c); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		if c.Token == 0 {
			continue
		}
		seen++
		if c.Token < tokens[o.Client] {
			v.AddAnomaly("observed backwards", []int{last[o.Client], i}, "%s reported fencing token %d after %d", o.Node, c.Token, tokens[o.Client])
		}
		if !won[c] && !tried[c.Claim] {
			v.AddAnomaly("observed nobody", []int{i}, "%s reported the leader %s with fencing token %d, but that candidate did not win with it", o.Node, c.Claim, c.Token)
		}
		last[o.Client], tokens[o.Client] = i, c.Token
	}
	if seen == 0 {
		v.Inconclusive("no observer saw a leader")
	}
	v.Note("observers saw %d leaders", seen)
	return v
}
