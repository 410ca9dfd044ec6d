//go:build integration && linux

package redis

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis/goredis/v9"

	"github.com/meshkv/meshkv/compat/internal/suite"
)

// A locker tries once to acquire a lock at an agent. It returns nil if the lock is held.
type locker func(agent int, name string, ttl time.Duration) (*lock, error)

type lock struct{ extend, release func() error }

var lockLibraries = map[string]func(*testing.T, *cluster) locker{
	"redsync":         redsyncLocker,
	"redislock":       redislockLocker,
	"redlock":         npmBridge.locker("redlock"),
	"redis-semaphore": npmBridge.locker("redis-semaphore"),
	"redis-py":        pythonBridge.locker("redis-py"),
}

func redsyncLocker(t *testing.T, c *cluster) locker {
	clients := c.clients(t, strongDB)
	return func(agent int, name string, ttl time.Duration) (*lock, error) {
		m := redsync.New(redsyncredis.NewPool(clients[agent])).NewMutex(name, redsync.WithExpiry(ttl), redsync.WithTimeoutFactor(0.5))
		if err := m.TryLock(); errors.As(err, new(*redsync.ErrTaken)) || errors.Is(err, redsync.ErrFailed) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		confirmed := func(f func() (bool, error)) func() error {
			return func() error {
				ok, err := f()
				if !ok && err == nil {
					return errors.New("the lock is not held")
				}
				return err
			}
		}
		return &lock{extend: confirmed(m.Extend), release: confirmed(m.Unlock)}, nil
	}
}

func redislockLocker(t *testing.T, c *cluster) locker {
	clients, ctx := c.clients(t, strongDB), context.Background()
	return func(agent int, name string, ttl time.Duration) (*lock, error) {
		l, err := redislock.Obtain(ctx, clients[agent], name, ttl, nil)
		if errors.Is(err, redislock.ErrNotObtained) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		return &lock{extend: func() error { return l.Refresh(ctx, ttl, nil) }, release: func() error { return l.Release(ctx) }}, nil
	}
}

// acquire waits for a lock.
func (try locker) acquire(t *testing.T, agent int, name string, ttl time.Duration) (l *lock) {
	t.Helper()
	suite.Await(t, "the lock", func() (err error) {
		if l, err = try(agent, name, ttl); l == nil && err == nil {
			return fmt.Errorf("%s is still held", name)
		}
		return err
	})
	return l
}

// checkHeld checks that a lock cannot be acquired at an agent.
func (try locker) checkHeld(t *testing.T, agent int, name string) {
	t.Helper()
	if l, err := try(agent, name, time.Hour); l != nil || err != nil {
		t.Errorf("%s at agent %d: acquired = %v, error = %v; want it to be held", name, agent, l != nil, err)
	}
}

func TestLocks(t *testing.T) {
	t.Parallel()
	for name, open := range lockLibraries {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBoth(t, func(t *testing.T, c *cluster) {
				try := open(t, c)
				for agent := range members {
					l, err := try(agent, name, time.Hour)
					if l == nil {
						t.Fatal("cannot acquire a free lock:", err)
					}
					try.checkHeld(t, (agent+1)%members, name)
					check(t, l.extend())
					try.checkHeld(t, (agent+2)%members, name)
					check(t, l.release())
				}

				// The holder of an expired lock cannot take it from the next holder.
				expired := try.acquire(t, 0, name, 500*time.Millisecond)
				next := try.acquire(t, 1, name, time.Hour)
				expired.release() // some libraries report an error, and others do not
				try.checkHeld(t, 2, name)
				check(t, next.release())
			})
		})
	}
}

// A contest has one client per agent, which acquires and releases one lock in a loop.
type contest struct {
	try      locker
	name     string
	acquired [members]atomic.Int64

	mu        sync.Mutex // protects heldUntil
	heldUntil [members]time.Time
}

// contestTTL is how long a lock stays held after its holder's agent was killed.
const contestTTL = 4 * time.Second

// compete runs one client until ctx is done. It ignores errors, because its agent may be down.
func (c *contest) compete(ctx context.Context, t *testing.T, agent int) {
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		expiry := time.Now().Add(contestTTL) // the lock cannot expire earlier
		if l, _ := c.try(agent, c.name, contestTTL); l != nil {
			c.hold(t, agent, expiry)
			time.Sleep(10 * time.Millisecond)
			c.hold(t, agent, time.Time{})
			l.release()
			c.acquired[agent].Add(1)
		}
	}
}

// hold records until when a client may rely on the lock, and checks that no other client may.
func (c *contest) hold(t *testing.T, agent int, until time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.heldUntil[agent] = until
	now := time.Now()
	for other, otherUntil := range c.heldUntil {
		if other != agent && now.Before(until) && now.Before(otherUntil) {
			t.Errorf("%s: the clients at agents %d and %d both hold the lock", c.name, agent, other)
		}
	}
}

// awaitProgress waits until the client at each agent except dead has held the lock twice more.
func (c *contest) awaitProgress(t *testing.T, dead int) {
	for agent := range members {
		want := c.acquired[agent].Load() + 2
		suite.Await(t, "progress", func() error {
			if agent != dead && c.acquired[agent].Load() < want {
				return fmt.Errorf("%s: the client at agent %d does not get the lock", c.name, agent)
			}
			return nil
		})
	}
}

// This test is not parallel, so it has the cluster to itself. All libraries share one failover.
func TestLocksExcludeWhileLeaderIsKilled(t *testing.T) {
	onBoth(t, func(t *testing.T, c *cluster) {
		ctx, stop := context.WithCancel(t.Context())
		var clients sync.WaitGroup
		defer clients.Wait()
		defer stop()
		var contests []*contest
		for name, open := range lockLibraries {
			installed := false
			if t.Run("find "+name, func(t *testing.T) { installed = open(t, c) != nil }); !installed {
				continue
			}
			one := &contest{try: open(t, c), name: "contest/" + name}
			contests = append(contests, one)
			one.try.acquire(t, len(contests)%members, one.name+"/long", time.Hour)
			for agent := range members {
				clients.Go(func() { one.compete(ctx, t, agent) })
			}
		}
		dead := -1
		for _, one := range contests {
			one.awaitProgress(t, dead)
		}
		if c.mesh != nil {
			dead = c.killLeader(t)
		}
		for _, one := range contests {
			one.awaitProgress(t, dead)
			one.try.checkHeld(t, (dead+1)%members, one.name+"/long")
			one.try.checkHeld(t, (dead+2)%members, one.name+"/long")
		}
	})
}
