//go:build linux

package plans

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/cli/cronlock"
	"github.com/meshkv/meshkv/internal/testutil/operator"
)

const (
	ownersFeature = "owners"
	jobLock       = "cron-jobs/backup"
	jobPeriod     = time.Minute
)

// cronJobs fires a job on all hosts at once, as "lock --once-per" does. It must run once in each
// period in which a host fires it.
func (r *faultRun) cronJobs() *feature {
	var (
		mu        sync.Mutex
		runs      = make(map[int64]int)  // by period
		uncertain = make(map[int64]bool) // periods that may have any number of runs
	)
	period := func() int64 { return time.Now().Add(cronlock.Tolerance).Unix() / int64(jobPeriod.Seconds()) }
	fire := func(ctx context.Context, h *host) error {
		first := period()
		err := runJob(ctx, h.conn)
		mu.Lock()
		defer mu.Unlock()
		skipped := errors.Is(err, cronlock.ErrAlreadyRun)
		switch {
		case period() != first || err != nil && !skipped:
			uncertain[first], uncertain[period()] = true, true
		case err == nil:
			runs[first]++
		}
		if skipped {
			return nil
		}
		return err
	}
	return &feature{
		name: "cron-jobs", keyspace: stateSpace, prefix: "cron-jobs/",
		act:       func(ctx context.Context, h *host) { _ = fire(ctx, h) }, // judge fires again
		rewritten: func() { uncertain[period()], uncertain[period()-1] = true, true },
		judge: func(ctx context.Context, at *host, _ []*managedNode) error {
			if r.clockWasWrong { // periods follow the leader's clock, and the error about a start in the future advises this
				return errors.Join(r.call(ctx, at.node, "del", stateSpace+"/"+jobLock+cronlock.KeySuffix), runJob(ctx, at.conn))
			}
			if err := fire(ctx, at); err != nil {
				return err
			}
			for _, p := range append(slices.Collect(maps.Keys(runs)), period()) {
				if runs[p] != 1 && !uncertain[p] {
					return wrongValue{fmt.Errorf("the job has run %d times in one period", runs[p])}
				}
			}
			return nil
		},
	}
}

// runJob returns nil if the job may run.
func runJob(ctx context.Context, c *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 2*requestTimeout)
	defer cancel()
	ks, err := c.Strong(ctx, stateSpace)
	if err != nil {
		return err
	}
	job := cronlock.Job{Keyspace: ks, Name: jobLock, Period: jobPeriod}
	held, err := job.Claim(ctx, func(ctx context.Context) (client.Held, error) {
		return ks.Lock(ctx, jobLock, &client.LockOptions{TTL: lockTTL})
	})
	if err == nil {
		_ = held.Unlock(ctx) // otherwise its session expires
	}
	return err
}

// leaders runs RunAsLeader on every host. The oracle checks that leaders do not overlap, and
// that their fencing tokens grow.
func (r *faultRun) leaders() *feature {
	const election = "leaders/scheduler"
	var leading atomic.Int32
	return &feature{
		name: "leaders", keyspace: stateSpace, prefix: "leaders/",
		runHost: func(ctx context.Context, h *host) {
			lead := func(ctx context.Context, token client.FencingToken) error {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				call := operator.Call{Keyspace: stateSpace, Node: h.node.name, Start: time.Now(), End: time.Now()}
				defer r.oracle.Acquire(operator.Grant{Call: call, Lock: election, Token: uint64(token)})()
				leading.Add(1)
				defer leading.Add(-1)
				<-ctx.Done()
				return ctx.Err()
			}
			for ctx.Err() == nil { // like a supervisor, because a removed keyspace ends the application
				ks, err := h.conn.Strong(ctx, stateSpace)
				if err == nil {
					err = client.RunAsLeader(ctx, ks, election, &client.LeaderOptions{TTL: lockTTL}, lead)
				}
				fmt.Fprintf(&r.log, "the candidate on %s has exited: %v\n", h.node, err)
				wait.Sleep(ctx, time.Second)
			}
		},
		judge: func(context.Context, *host, []*managedNode) error {
			if n := leading.Load(); n != 1 {
				return fmt.Errorf("there are %d leaders", n)
			}
			return nil
		},
	}
}

// owners divides keys among the hosts with a Membership. Hosts that reach each other must agree
// on the owners, and every owner must be running.
func (r *faultRun) owners() *feature {
	ranking := func(h *host) (names []string) {
		for _, m := range h.members.Owners("shard", 100) {
			names = append(names, m.Name)
		}
		return names
	}
	return &feature{
		name: ownersFeature,
		runHost: func(ctx context.Context, h *host) {
			<-ctx.Done()
			h.members.Close()
		},
		judge: func(_ context.Context, at *host, connected []*managedNode) error {
			got, running := ranking(at), namesOfNodes(r.filter((*managedNode).running))
			switch other := ranking(r.hosts[connected[0]]); {
			case !slices.Equal(got, other):
				return fmt.Errorf("the owners are %v, but %v at %s", got, other, connected[0])
			case slices.ContainsFunc(got, func(name string) bool { return !slices.Contains(running, name) }),
				slices.ContainsFunc(connected, func(n *managedNode) bool { return !slices.Contains(got, n.name) }):
				return fmt.Errorf("the owners are %v, while %v are running and %v connected", got, running, connected)
			}
			return nil
		},
	}
}
