//go:build linux

package workload

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	consulLockKey = "lock"
	// consulSessionTTL is the TTL of a session, which is never renewed.
	consulSessionTTL = time.Second
	// consulHold is how long a client usually holds the lock.
	consulHold = 20 * time.Millisecond
)

// The operations of the consul-lock workload.
const (
	opCreateSession  = "create session"  // returns the session's ID
	opAcquire        = "acquire"         // takes a consulClaim; returns whether the lock was acquired
	opReadLock       = "read lock"       // returns a consulEntry
	opRelease        = "release"         // takes a consulClaim
	opDestroySession = "destroy session" // takes a consulClaim
)

// A consulClaim is a session that contends for the lock.
type consulClaim struct {
	Session string `json:"session"`
	// AliveUntil is the time in the history before which the session cannot expire: its
	// TTL after the client began to create it.
	AliveUntil time.Duration `json:"alive_until"`
}

// consulLocks returns a workload in which sessions contend for one lock of the Consul API.
// They have no lock delay, so only the lock itself keeps two holders apart.
func consulLocks() Workload {
	return Workload{
		Name:   "consul-lock",
		About:  "a lock of the Consul API never has two holders, and each holder has its own LockIndex",
		Strong: true,
		Consul: true,
		Run: func(ctx context.Context, s *Site) error {
			s.EachTurn(ctx, func(id, _ int, at Node, rng *rand.Rand) { contendForConsulLock(ctx, s, id, at, rng) })
			return nil
		},
		Check: checkConsulLock,
	}
}

// contendForConsulLock creates a session and tries to acquire the lock with it. A holder
// then releases the lock, destroys its session, or lets the session expire.
func contendForConsulLock(ctx context.Context, s *Site, id int, at Node, rng *rand.Rand) {
	c := consulContender{site: s, id: id, at: at}
	if !c.createSession(ctx, consulSessionTTL, "[]") {
		return
	}
	held, answered := false, true
	for answered && !held && ctx.Err() == nil && s.History.Now() < c.claim.AliveUntil-consulSessionTTL/2 {
		held, answered = c.put(ctx, opAcquire, "/v1/kv/"+consulLockKey+"?acquire=")
		wait.Sleep(ctx, consulHold)
	}
	c.do(ctx, opReadLock, nil, func(ctx context.Context) (any, error) { return getConsul(ctx, at, consulLockKey) })
	switch ending := rng.IntN(40); {
	case held && ending == 0: // the session expires
		return
	case held && ending > 10:
		c.put(ctx, opRelease, "/v1/kv/"+consulLockKey+"?release=")
	}
	c.put(ctx, opDestroySession, "/v1/session/destroy/")
}

// A consulContender is a client that makes and records the calls of one session.
type consulContender struct {
	site  *Site
	id    int
	at    Node
	claim consulClaim
}

func (c *consulContender) do(ctx context.Context, name string, in any, call func(context.Context) (any, error)) bool {
	op, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
	defer cancel()
	return c.site.recordConsul(op, c.id, c.at, name, consulLockKey, in, func() (any, error) { return call(op) }) == history.OK
}

// put calls the route whose path ends with the session's ID.
func (c *consulContender) put(ctx context.Context, name, path string) (answer, answered bool) {
	answered = c.do(ctx, name, c.claim, func(ctx context.Context) (any, error) {
		_, err := askConsul(ctx, c.at, http.MethodPut, path+c.claim.Session, "", &answer)
		return answer, err
	})
	return answer, answered
}

// createSession creates a session without a lock delay. Its checks are a JSON array.
func (c *consulContender) createSession(ctx context.Context, ttl time.Duration, checks string) bool {
	c.claim.AliveUntil = c.site.History.Now() + ttl
	return c.do(ctx, opCreateSession, nil, func(ctx context.Context) (any, error) {
		var session struct{ ID string }
		body := fmt.Sprintf(`{"TTL": %q, "LockDelay": "0s", "NodeChecks": %s}`, ttl, checks)
		_, err := askConsul(ctx, c.at, http.MethodPut, "/v1/session/create", body, &session)
		c.claim.Session = session.ID
		return session.ID, err
	})
}

// A consulHolding is a period in which a session certainly held the lock.
type consulHolding struct {
	session     string
	from, until time.Duration
	op          int // index of the acquisition
}

// consulHoldings returns the periods from each successful acquisition until its client
// began to give up the lock or its session could have expired, sorted by their start.
func consulHoldings(ops []history.Op) ([]consulHolding, error) {
	bySession := make(map[string]consulHolding)
	for i := range ops { // the operations of one session are in order
		o := &ops[i]
		if o.Name != opAcquire && o.Name != opRelease && o.Name != opDestroySession {
			continue
		}
		var claim consulClaim
		var answer bool
		if err := o.Decode(&claim, &answer); err != nil {
			return nil, err
		}
		if h, held := bySession[claim.Session]; held && o.Name != opAcquire {
			h.until = min(h.until, o.Begin)
			bySession[claim.Session] = h
		} else if o.Name == opAcquire && answer {
			bySession[claim.Session] = consulHolding{claim.Session, o.End, claim.AliveUntil, i}
		}
	}
	all := slices.DeleteFunc(slices.Collect(maps.Values(bySession)), func(h consulHolding) bool { return h.until <= h.from })
	slices.SortFunc(all, func(a, b consulHolding) int { return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.op, b.op)) })
	return all, nil
}

// checkConsulLock checks that no two holdings overlap, that a read during a holding names
// its session, and that no two sessions were seen with one LockIndex.
func checkConsulLock(ops []history.Op) (v check.Verdict) {
	holdings, err := consulHoldings(ops)
	if err != nil {
		v.Inconclusive("%v", err)
		return v
	}
	var last consulHolding // of the holdings so far, the one that ends last
	for _, h := range holdings {
		if h.from < last.until {
			v.AddAnomaly("two holders", []int{last.op, h.op}, "session %s held the lock from %v to %v, and session %s from %v", last.session, last.from, last.until, h.session, h.from)
		}
		if h.until > last.until {
			last = h
		}
	}
	type sighting struct {
		session string
		op      int
	}
	byLockIndex := make(map[uint64]sighting)
	for i := range ops {
		o := &ops[i]
		if o.Name != opReadLock || o.Outcome != history.OK {
			continue
		}
		var e consulEntry
		if err := o.Decode(nil, &e); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		n, _ := slices.BinarySearchFunc(holdings, o.Begin, func(h consulHolding, t time.Duration) int { return cmp.Compare(h.from, t) })
		if n > 0 && o.End < holdings[n-1].until && e.Session != holdings[n-1].session {
			v.AddAnomaly("wrong holder", []int{holdings[n-1].op, i}, "a read returned the session %q while session %s held the lock", e.Session, holdings[n-1].session)
		}
		if e.Session == "" {
			continue
		}
		if first, seen := byLockIndex[e.LockIndex]; !seen {
			byLockIndex[e.LockIndex] = sighting{e.Session, i}
		} else if first.session != e.Session {
			v.AddAnomaly("reused lock index", []int{first.op, i}, "the sessions %s and %s both had the LockIndex %d", first.session, e.Session, e.LockIndex)
		}
	}
	if len(holdings) < 2 {
		v.Inconclusive("the lock never passed from one session to another")
	}
	v.Note("%d sessions held the lock", len(holdings))
	return v
}
