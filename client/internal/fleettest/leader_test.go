package fleettest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A job records which candidate runs it, and fails the test if two do.
type job struct {
	t *testing.T

	mu     sync.Mutex
	leader string // empty if none
	token  client.FencingToken
}

func (j *job) runAs(name string) func(context.Context, client.FencingToken) error {
	return func(ctx context.Context, token client.FencingToken) error {
		j.mu.Lock()
		if j.leader != "" || token <= j.token {
			j.t.Errorf("%s leads with token %d, after token %d and while %q leads", name, token, j.token, j.leader)
		}
		j.leader, j.token = name, token
		j.mu.Unlock()
		<-ctx.Done()
		time.Sleep(time.Second) // a slow cleanup
		j.mu.Lock()
		defer j.mu.Unlock()
		j.leader = ""
		return ctx.Err()
	}
}

func (j *job) current() string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.leader
}

func TestRunAsLeaderFailsOver(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		machines := c.Form(nodetest.Shape{Servers: 3, Agents: 1})
		c.CreateStrong("jobs", 3)
		j := &job{t: t}
		var candidates sync.WaitGroup
		defer candidates.Wait()
		stop := make(map[string]context.CancelFunc)
		for _, m := range machines {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stop[m.Name()] = cancel
			jobs := valueOf(open(m).Strong(ctx, "jobs"))
			candidates.Go(func() {
				err := client.RunAsLeader(ctx, jobs, "job", &client.LeaderOptions{TTL: 5 * time.Second, Delay: 2 * time.Second}, j.runAs(m.Name()))
				if err != context.Canceled {
					t.Errorf("RunAsLeader at %s returned %v, want context.Canceled", m.Name(), err)
				}
			})
		}
		successor := func(of string) (name string, took time.Duration) {
			t.Helper()
			took = nodetest.Await(t, "another candidate leads", func() bool { name = j.current(); return name != "" && name != of })
			return name, took
		}
		leader, _ := successor("")

		c.Net.Isolate(leader)
		successor(leader)

		c.Net.Partition([]string{"s1"}, []string{"s2"}, []string{"s3"})
		if nodetest.Settle(time.Minute); j.current() != "" {
			t.Errorf("%s leads without a quorum", j.current())
		}
		c.Net.Heal()
		nodetest.AwaitReady(t, machines...)
		nodetest.Settle(30 * time.Second) // the leases from before the outage expire
		leader, _ = successor("")

		stop[leader]()
		if _, took := successor(leader); took > 2*time.Second {
			t.Errorf("a successor took %v after a resignation, which includes 1s of cleanup", took)
		}
	})
}

func TestRunAsLeaderResults(t *testing.T) {
	bothWays(t, func(t *testing.T, c *nodetest.Cluster, open func(*nodetest.Machine) entryPoint) {
		ctx := t.Context()
		e := open(c.Form(nodetest.Shape{Servers: 1})[0])
		c.CreateStrong("jobs", 1)
		jobs := valueOf(e.Strong(ctx, "jobs"))
		errOwn := errors.New("the job's own error")
		for _, results := range [][]error{{nil}, {errOwn}, {fmt.Errorf("write: %w", client.ErrNoQuorum), client.ErrNotHeld, nil}} {
			calls, retries := 0, 0
			err := client.RunAsLeader(ctx, jobs, "job", &client.LeaderOptions{OnRetry: func(error) { retries++ }}, func(context.Context, client.FencingToken) error {
				calls++
				return results[calls-1]
			})
			if err != results[len(results)-1] || calls != len(results) || retries != calls-1 {
				t.Errorf("a job with the results %v: got %v after %d calls and %d retries", results, err, calls, retries)
			}
			if info := valueOf(jobs.LockInfo(ctx, "job")); len(info.Holders) > 0 {
				t.Errorf("a job with the results %v has not resigned", results)
			}
		}
		if err := client.RunAsLeader(ctx, valueOf(e.Strong(ctx, "typo")), "job", nil, nil); !errors.Is(err, client.ErrNoKeyspace) {
			t.Errorf("a missing keyspace: got %v, want ErrNoKeyspace", err)
		}
		if err := client.RunAsLeader(ctx, jobs, "job", &client.LeaderOptions{TTL: time.Millisecond}, nil); !errors.Is(err, client.ErrBadRequest) {
			t.Errorf("an invalid TTL: got %v, want ErrBadRequest", err)
		}
	})
}

// A pausedLeader has a lease whose timer does not fire: only asking reveals that it has expired.
type pausedLeader struct {
	client.Strong
	client.Leadership
	expired atomic.Bool
}

func (p *pausedLeader) Campaign(context.Context, string, []byte, *client.LockOptions) (client.Leadership, error) {
	if p.expired.Load() {
		return nil, client.ErrClosed
	}
	return p, nil
}

func (p *pausedLeader) Token() client.FencingToken   { return 1 }
func (p *pausedLeader) Unlock(context.Context) error { return nil }

func (p *pausedLeader) Lost() <-chan struct{} {
	lost := make(chan struct{})
	if p.expired.Load() {
		close(lost)
	}
	return lost
}

func TestLeaderContextChecksTheLeaseAfterAPause(t *testing.T) {
	p := new(pausedLeader)
	err := client.RunAsLeader(t.Context(), p, "job", nil, func(ctx context.Context, _ client.FencingToken) error {
		p.expired.Store(true)
		if ctx.Err() == nil || !errors.Is(context.Cause(ctx), client.ErrSessionLost) {
			t.Errorf("after the lease has expired, the context has the error %v and the cause %v", ctx.Err(), context.Cause(ctx))
		}
		return nil
	})
	if !errors.Is(err, client.ErrClosed) {
		t.Errorf("got %v, want the error of a second campaign", err)
	}
}
