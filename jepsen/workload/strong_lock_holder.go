//go:build linux

package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A holder is a client of the lock workload. It runs in a process or in a goroutine.
type holder struct {
	name     string
	keyspace client.Strong
	now      func() time.Duration
	// report delivers an event to the holderRecorder. For a write, it waits until the
	// resource has answered or the run is over.
	report   func(holderEvent)
	attempts int
}

// A holderEvent is a step of a holder.
type holderEvent struct {
	Kind   string        // "call", "grant", "write", "late", "end" or "error"
	Claim  string        // identifies the lock attempt; also stored as the lock's value
	Token  uint64        `json:",omitempty"`
	At     time.Duration // for a write, taken before the holder checks whether it has lost the lock
	Detail string        `json:",omitempty"`
}

// isWrite reports whether the event is a write to the protected resource.
func (e holderEvent) isWrite() bool { return e.Kind == "write" || e.Kind == "late" }

// attempt calls hold with a new claim, and reports its error.
func (h *holder) attempt(ctx context.Context) {
	claim := fmt.Sprintf("%s/%d", h.name, h.attempts)
	h.attempts++
	if err := h.hold(ctx, claim); err != nil {
		h.report(holderEvent{Kind: "error", Claim: claim, At: h.now(), Detail: err.Error()})
		wait.Sleep(ctx, unavailableDelay)
	}
}

// hold acquires the lock once, writes to the protected resource several times, and
// releases the lock.
func (h *holder) hold(ctx context.Context, claim string) error {
	h.report(holderEvent{Kind: "call", Claim: claim, At: h.now()})
	waiting, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	lock, err := h.keyspace.Lock(waiting, lockName, &client.LockOptions{TTL: lockTTL, Value: []byte(claim)})
	if err != nil {
		return err
	}
	token := uint64(lock.Token())
	r := holderEvent{Claim: claim, Token: token, At: h.now()}
	r.Kind = "grant"
	h.report(r)
	lost := false
	for n := 0; n < 5 && !lost; n++ {
		r.Kind, r.At = "write", h.now()
		select {
		case <-lock.Lost():
			// Write anyway, like a client that does not check. The resource must reject
			// the write if a later holder has written.
			r.Kind, lost = "late", true
		default:
		}
		if h.report(r); ctx.Err() != nil {
			return ctx.Err()
		}
		wait.Sleep(ctx, 20*time.Millisecond)
	}
	unlocking, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*time.Second)
	defer cancel()
	err = lock.Unlock(unlocking)
	h.report(holderEvent{Kind: "end", Claim: claim, Token: token, At: h.now()})
	if lost && errors.Is(err, client.ErrSessionLost) {
		return nil
	}
	return err
}
