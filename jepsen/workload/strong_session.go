//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
)

const (
	sessionTTL            = 4 * time.Second
	sessionsExpireTimeout = 30 * time.Second // bounds the time until all abandoned sessions have expired
)

// Operation names of the strong-session workload. The operation's key is the key
// attached to the lease session.
const (
	sessionBegin     = "begin"   // creates the session and its key
	sessionKeepAlive = "keep"    // sends a keep-alive
	sessionRead      = "look"    // reads the key
	sessionsLeft     = "remains" // returns the keys that remain long after their owners stopped
)

// A sessionStatus is the result of an operation on a lease session.
type sessionStatus struct {
	Lost bool `json:"lost,omitempty"` // the session has expired, or its key is missing
}

// sessions returns a workload that checks lease sessions. A session must survive leader
// changes while its owner sends keep-alives, and expire soon after they stop.
func sessions() Workload {
	return Workload{
		Name:   "strong-session",
		About:  "lease sessions survive leader changes, and expire after their owners stop",
		Strong: true,
		Run: func(ctx context.Context, s *Site) error {
			s.EachTurn(ctx, func(id, turn int, at Node, rng *rand.Rand) {
				s.runSession(ctx, id, at, fmt.Sprintf("s/%d/%d", id, turn), rng)
			})
			return nil
		},
		Finish: func(ctx context.Context, s *Site) error {
			s.History.Do(history.Op{Client: -1, Node: s.Nodes[0].String(), Name: sessionsLeft}, nil, func() (any, history.Outcome, error) {
				var left []string
				err := s.Await(ctx, s.Nodes[:1], sessionsExpireTimeout, "expire the abandoned sessions", func(n Node) (bool, error) {
					attempt, cancel := context.WithTimeout(ctx, opTimeout)
					defer cancel()
					ks, err := s.Strong(attempt, n)
					if err != nil {
						return false, err
					}
					r, err := ks.Txn(attempt, &client.Txn{Then: []client.TxnOp{{Get: prefixRange("s/")}}})
					if err != nil {
						return false, err
					}
					left = nil
					for _, e := range r.Results[0].Entries {
						left = append(left, e.Key)
					}
					return len(left) == 0, nil
				})
				if err != nil && left == nil {
					return nil, history.Failed, err
				}
				return left, history.OK, nil
			})
			return nil
		},
		Check: checkSessions,
	}
}

// runSession creates a lease session, keeps it alive for a while, and abandons it.
func (s *Site) runSession(ctx context.Context, id int, at Node, key string, rng *rand.Rand) {
	var session client.SessionID
	do := func(name string, call func(context.Context, client.Strong) (any, error)) bool {
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), opTimeout)
		defer cancel()
		alive := false
		s.recordStrong(attempt, id, at, name, key, nil, func(ks client.Strong) (any, error) {
			out, err := call(attempt, ks)
			if errors.Is(err, client.ErrSessionLost) {
				return sessionStatus{Lost: true}, nil
			}
			alive = err == nil && out == sessionStatus{}
			return out, err
		})
		return alive
	}
	if !do(sessionBegin, func(ctx context.Context, ks client.Strong) (any, error) {
		c, err := at.Client(ctx)
		if err != nil {
			return nil, err
		}
		granted, err := c.StrongCall(ctx, s.Keyspace, &client.StrongCall{Kind: client.CallGrant, TTL: sessionTTL.Milliseconds()})
		if err != nil {
			return nil, err
		}
		session = granted.Session
		_, err = ks.Put(ctx, key, nil, &client.PutOptions{Session: session})
		return sessionStatus{}, err
	}) {
		return
	}
	for range 1 + rng.IntN(8) {
		wait.Sleep(ctx, sessionTTL/4+time.Duration(rng.Int64N(int64(sessionTTL/8))))
		if ctx.Err() != nil {
			return
		}
		do(sessionKeepAlive, func(ctx context.Context, _ client.Strong) (any, error) {
			c, err := at.Client(ctx)
			if err == nil {
				_, err = c.StrongCall(ctx, s.Keyspace, &client.StrongCall{Kind: client.CallKeepAlive, Session: session})
			}
			return sessionStatus{}, err
		})
		do(sessionRead, func(ctx context.Context, ks client.Strong) (any, error) {
			_, err := ks.Get(ctx, key, nil)
			if isAbsent(err) {
				return sessionStatus{Lost: true}, nil
			}
			if err != nil {
				return nil, noEffect{err}
			}
			return sessionStatus{}, nil
		})
	}
}

// checkSessions checks that a session lasts for at least its TTL after the invocation
// of its last acknowledged keep-alive, that an expired session stays expired, and that
// abandoned sessions eventually expire.
func checkSessions(ops []history.Op) (v check.Verdict) {
	type sessionHistory struct {
		renewed int // index of the last acknowledged keep-alive, or of the creation
		expired int // index of the operation that found the session expired; -1 if none
	}
	sessions := make(map[string]*sessionHistory)
	keepAlives, finished := 0, false
	for i := range ops {
		o := &ops[i]
		if o.Name == sessionsLeft {
			var left []string
			if err := o.Decode(nil, &left); err != nil || o.Outcome != history.OK {
				v.Inconclusive("final read failed: %s %v", o.Error, err)
				continue
			}
			finished = true
			for _, key := range left {
				v.AddAnomaly("immortal session", []int{i}, "%s still exists %v after all owners stopped", key, (o.End - o.Begin).Round(time.Second))
			}
			continue
		}
		if o.Outcome != history.OK {
			continue
		}
		var p sessionStatus
		if err := o.Decode(nil, &p); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		l := sessions[o.Key]
		if l == nil {
			l = &sessionHistory{renewed: i, expired: -1}
			sessions[o.Key] = l
		}
		switch {
		case p.Lost && l.expired < 0:
			if until := ops[l.renewed].Begin + sessionTTL; o.End < until {
				v.AddAnomaly("session lost", []int{l.renewed, i}, "%s had expired at %v, although it was kept alive at %v and has a TTL of %v", o.Key, o.End, ops[l.renewed].Begin, sessionTTL)
			}
			l.expired = i
		case !p.Lost && l.expired >= 0:
			v.AddAnomaly("session revived", []int{l.expired, i}, "%s is alive after it had expired", o.Key)
		case !p.Lost && o.Name == sessionKeepAlive:
			l.renewed = i
			keepAlives++
		}
	}
	if keepAlives == 0 || !finished {
		v.Inconclusive("too few operations: %d keep-alives acknowledged; final read succeeded: %v", keepAlives, finished)
	}
	v.Note("%d sessions, %d keep-alives", len(sessions), keepAlives)
	return v
}
