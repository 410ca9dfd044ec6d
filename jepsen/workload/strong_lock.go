//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/jepsen/check"
	"github.com/meshkv/meshkv/jepsen/history"
	"github.com/meshkv/meshkv/jepsen/lab"
)

const (
	lockName      = "resource"
	lockTTL       = 2 * time.Second
	holderPause   = lockTTL + 1500*time.Millisecond // how long a holder is paused
	firstPause    = time.Second                     // after the start of the run
	pauseInterval = 6 * time.Second
	lastHold      = "last hold" // operation name: the final acquisition, after all holders have exited
)

// locks returns a workload that checks mutual exclusion and fencing tokens. Each lock
// holder is a separate process, or in virtual time a goroutine. Periodically one is paused
// while it holds the lock, until its lease session has expired, and then continues
// unaware. The protected resource must reject its writes.
func locks() Workload {
	return Workload{
		Name:   "lock",
		About:  "a lock has one holder at a time, is granted in FIFO order, and its fencing tokens identify the current holder",
		Strong: true,
		WarmUp: firstPause + holderPause,
		Run: func(ctx context.Context, s *Site) error {
			return (&lockRun{s: s, offset: monotonic() - s.History.Now(), nextPause: time.Now().Add(firstPause)}).run(ctx)
		},
		Finish: func(ctx context.Context, s *Site) error {
			ctx, cancel := context.WithTimeout(ctx, finishTimeout)
			defer cancel()
			s.recordStrong(ctx, -1, s.Nodes[0], lastHold, lockName, nil, func(ks client.Strong) (any, error) {
				l, err := ks.Lock(ctx, lockName, &client.LockOptions{TTL: lockTTL})
				if err == nil {
					err = l.Unlock(ctx)
				}
				return nil, err
			})
			return nil
		},
		Check: func(ops []history.Op) check.Verdict {
			v := check.Grants(ops)
			v.Merge(checkFencing(ops))
			return v
		},
	}
}

// A lockRun supervises the holders and plays the resource that the lock
// protects.
type lockRun struct {
	s      *Site
	offset time.Duration // the clock of holder processes minus the history's clock
	paused sync.WaitGroup

	mu        sync.Mutex // protects the fields below
	highest   uint64     // highest fencing token that the resource has seen
	nextPause time.Time  // earliest time to pause the next holder
}

// run runs the holders until ctx is done.
func (w *lockRun) run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer w.paused.Wait()
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() { w.pollQueue(ctx) })
	n := max(w.s.Clients*len(w.s.Nodes), 2) // a paused holder needs a successor
	errs := make(chan error, n)
	for i := range n {
		at := w.s.Nodes[i%len(w.s.Nodes)]
		h := &holderRecorder{w: w, op: history.Op{Client: i, Node: at.String(), Key: lockName}}
		wg.Go(func() {
			defer h.flushGrant()
			if process, ok := at.(*lab.Node); ok {
				errs <- h.runProcess(ctx, process)
			} else {
				errs <- h.runGoroutine(ctx, at)
			}
		})
	}
	for range n {
		if err := <-errs; err != nil {
			return err
		}
	}
	return nil
}

// A holderRecorder turns the events of one holder into history operations.
type holderRecorder struct {
	w         *lockRun
	op        history.Op
	pause     func() // pauses the holder for holderPause, without waiting
	requested time.Duration
	grant     *check.Grant // the current grant, not yet recorded; nil if none
}

func (h *holderRecorder) name() string { return fmt.Sprint("h", h.op.Client) }

// handle records an event, and applies a write to the resource.
func (h *holderRecorder) handle(ctx context.Context, r holderEvent) {
	switch r.Kind {
	case "call":
		h.flushGrant()
		h.requested = r.At
	case "grant":
		h.grant = &check.Grant{Claim: r.Claim, Token: r.Token, Requested: h.requested, Granted: r.At, HeldUntil: r.At}
		if ctx.Err() == nil && h.w.claimPause() {
			h.pause()
		}
	case "write", "late":
		if r.Kind == "write" {
			h.grant.HeldUntil = r.At // if a later holder has written since then, the resource rejects this write
		}
		h.record(check.Resource, check.FencedWrite{Claim: r.Claim, Token: r.Token, Late: r.Kind == "late"}, func() (any, history.Outcome, error) {
			return h.w.write(r.Token), history.OK, nil
		})
	case "error":
		h.record("attempt", r.Claim, func() (any, history.Outcome, error) { return nil, history.Unknown, errors.New(r.Detail) })
	}
}

// flushGrant records the current grant, if there is one.
func (h *holderRecorder) flushGrant() {
	if h.grant != nil {
		h.record(check.Hold, h.grant, func() (any, history.Outcome, error) { return nil, history.OK, nil })
		h.grant = nil
	}
}

func (h *holderRecorder) record(name string, in any, call func() (any, history.Outcome, error)) {
	o := h.op
	o.Name = name
	h.w.s.History.Do(o, in, call)
}

// write reports whether the resource accepts a write with a fencing token. It rejects
// tokens below the highest that it has seen.
func (w *lockRun) write(token uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.highest = max(w.highest, token)
	return token == w.highest
}

// claimPause reports whether a pause is due, and if so schedules the next one.
func (w *lockRun) claimPause() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Now().Before(w.nextPause) {
		return false
	}
	w.nextPause = time.Now().Add(pauseInterval)
	return true
}

// pollQueue repeatedly records the lock's holders and waiters, using linearizable
// reads.
func (w *lockRun) pollQueue(ctx context.Context) {
	rng := w.s.Rand(-1)
	for n := 0; ctx.Err() == nil; n++ {
		at := w.s.Nodes[n%len(w.s.Nodes)]
		attempt, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		w.s.recordStrong(attempt, -1, at, check.Queue, lockName, nil, func(ks client.Strong) (any, error) {
			info, err := ks.LockInfo(attempt, lockName)
			if err != nil {
				return nil, noEffect{err}
			}
			line := check.LockQueue{}
			for _, h := range info.Holders {
				line.Holders = append(line.Holders, string(h.Value))
			}
			for _, h := range info.Waiting {
				line.Waiting = append(line.Waiting, string(h.Value))
			}
			return line, nil
		})
		cancel()
		wait.Sleep(ctx, 50*time.Millisecond)
		w.s.Pause(ctx, rng)
	}
}

// checkFencing checks that the lock can be acquired after all holders have exited. The
// result is inconclusive unless the resource rejected a write from an expired holder.
func checkFencing(ops []history.Op) (v check.Verdict) {
	refused := 0
	for i := range ops {
		if ops[i].Name == lastHold && ops[i].Outcome != history.OK {
			v.AddAnomaly("held by nobody", []int{i}, "all holders have exited, but the lock could not be acquired for %v: %s", ops[i].End-ops[i].Begin, ops[i].Error)
		}
		if ops[i].Name != check.Resource {
			continue
		}
		var f check.FencedWrite
		var took bool
		if err := ops[i].Decode(&f, &took); err != nil {
			v.Inconclusive("%v", err)
			return v
		}
		if !took && f.Late {
			refused++
		}
	}
	if refused == 0 {
		v.Inconclusive("no paused holder resumed after a later holder had written")
	}
	v.Note("%d writes from expired holders were rejected", refused)
	return v
}
