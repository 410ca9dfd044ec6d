package cronlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// jobAt returns the job of a client of m.
func jobAt(t *testing.T, m *nodetest.Machine, period time.Duration) *Job {
	s, err := m.Client(nil).Strong(t.Context(), "jobs")
	if err != nil {
		t.Fatal(err)
	}
	return &Job{s, "backup", period}
}

// run claims j, and holds its lock for d.
func run(t *testing.T, j *Job, d time.Duration) error {
	held, err := j.Claim(t.Context(), func(ctx context.Context) (client.Held, error) {
		return j.Keyspace.Lock(ctx, j.Name, &client.LockOptions{TTL: 15 * time.Second})
	})
	if err != nil {
		return err
	}
	time.Sleep(d)
	return held.Unlock(t.Context())
}

// Cron fires at the boundary by each host's own clock. All clocks change in every period, and
// the servers restart in turn, which moves the leadership.
func TestRunsOncePerPeriod(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		const period = 30 * time.Second
		periods, restartEvery := tier.Short(9, 100), tier.Short(3, 10)
		hosts := c.Form(nodetest.Shape{Servers: 3, Agents: 2})
		c.CreateStrong("jobs", 3)
		var jobs []*Job
		for _, m := range hosts {
			jobs = append(jobs, jobAt(t, m, period))
		}
		random := rand.New(rand.NewPCG(1, 2))
		first := time.Now().Truncate(period).Add(2 * period)
		for i := range periods {
			boundary := first.Add(time.Duration(i) * period)
			if (i+1)%restartEvery == 0 {
				hosts[i/restartEvery%3].Restart()
			}
			var runs atomic.Int32
			var wg sync.WaitGroup
			for h, m := range hosts {
				skew := time.Duration(random.IntN(3)-1) * 5 * time.Second
				m.SkewClock(skew)
				takes := time.Duration(random.IntN(2)) * 8 * time.Second
				wg.Go(func() {
					time.Sleep(boundary.Sub(m.Now()))
					if err := run(t, jobs[h], takes); err == nil {
						runs.Add(1)
					} else if !errors.Is(err, ErrAlreadyRun) {
						t.Errorf("period %d, %s: %v", i, m.Name(), err)
					}
				})
			}
			if wg.Wait(); runs.Load() != 1 {
				t.Fatalf("period %d: %d runs, want 1", i, runs.Load())
			}
		}
	})
}

func TestOnlyTheLeadersClockCounts(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("jobs", 3)
		info, err := hosts[0].Client(nil).StrongInfo(t.Context(), "jobs")
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range hosts {
			if m.Name() != info.Leader {
				m.SkewClock(time.Hour)
			}
		}
		for _, when := range []string{"before the first write", "after an idle time"} {
			for _, m := range hosts {
				if s, err := jobAt(t, m, time.Minute).read(t.Context()); err != nil || time.Since(s.now).Abs() > time.Second {
					t.Errorf("%s, %s: got %v, %v; want %v", when, m.Name(), s.now, err, time.Now())
				}
			}
			if err := run(t, jobAt(t, hosts[0], time.Minute), 0); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestClaimFailures(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := c.Form(nodetest.Shape{Servers: 3})
		c.CreateStrong("jobs", 3)
		j := jobAt(t, hosts[0], time.Minute)
		for value, want := range map[string]string{"mine": "has another value", time.Now().Add(time.Hour).Format(time.RFC3339): "later than the leader's clock"} {
			if _, err := j.Keyspace.Put(t.Context(), j.key(), []byte(value), nil); err != nil {
				t.Fatal(err)
			}
			if err := run(t, j, 0); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("the key is %s: got %v, want %q", value, err, want)
			}
		}

		j.Name = "slow"
		time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
		overrun := make(chan error)
		go func() { overrun <- run(t, j, 130*time.Second) }()
		time.Sleep(time.Minute)
		if err := run(t, j, 0); !errors.Is(err, client.ErrConflict) {
			t.Errorf("the previous run outlasts this period: got %v", err)
		}
		if err := errors.Join(run(t, j, 0), <-overrun); err != nil {
			t.Errorf("the previous run ends in this period: %v", err)
		}

		hosts[1].Crash()
		hosts[2].Crash()
		if err := run(t, j, 0); !errors.Is(err, client.ErrNoQuorum) {
			t.Errorf("without a quorum: got %v", err)
		}
	})
}

// The calendar's days and months are not multiples of a period, but every firing has a minute of its own.
func TestShortDayAndMonth(t *testing.T) {
	for _, c := range []struct {
		period, apart time.Duration
	}{{24 * time.Hour, 23 * time.Hour}, {720 * time.Hour, 28 * 24 * time.Hour}} {
		started := time.Unix(0, 0).Add(700 * c.period)
		next := state{started: started, now: started.Add(c.apart)}
		long, recipe := Job{Period: c.period}, Job{Period: time.Minute}
		if err := long.checkDue(next, long.periodOf(next.now)); !errors.As(err, new(*EarlierFiringError)) {
			t.Errorf("period %v, %v later: got %v, want an EarlierFiringError", c.period, c.apart, err)
		}
		if err := recipe.checkDue(next, recipe.periodOf(next.now)); err != nil {
			t.Errorf("period 1m, %v later: %v", c.apart, err)
		}
	}
}

func TestLateStartSparesNextFiring(t *testing.T) {
	t.Parallel()
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := c.Form(nodetest.Shape{Servers: 1})
		c.CreateStrong("jobs", 1)
		j := jobAt(t, hosts[0], time.Minute)
		first := time.Now().Truncate(time.Minute).Add(time.Minute)
		time.Sleep(time.Until(first))
		overrun := make(chan error)
		go func() { overrun <- run(t, j, time.Minute+Tolerance+pollInterval/10) }()
		time.Sleep(time.Minute + pollInterval/2)
		if err := run(t, j, 0); !errors.Is(err, client.ErrConflict) {
			t.Errorf("the previous run ends just after this period: got %v, want ErrConflict", err)
		}
		time.Sleep(time.Until(first.Add(2 * time.Minute)))
		if err := errors.Join(run(t, j, 0), <-overrun); err != nil {
			t.Errorf("the next firing: %v", err)
		}
	})
}
