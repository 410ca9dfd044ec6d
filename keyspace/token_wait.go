package keyspace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/model/token"
)

const (
	// maxShownLookups limits how many of a consistency token's missing dots are looked
	// up one by one among the live cells. A cell can be present although its dot is
	// missing from the clock, if an unfinished anti-entropy round delivered it.
	maxShownLookups = 4096
	// Initial and maximum backoff for querying the node that issued a consistency
	// token.
	issuerRetryMin = 50 * time.Millisecond
	issuerRetryMax = time.Second
)

// Await blocks until this replica has seen every write that the consistency token
// covers. It returns client.ErrNotCaughtUp if ctx ends first.
func (k *Keyspace) Await(ctx context.Context, text client.Token) error {
	if text == "" {
		return nil
	}
	q, err := k.newTokenWait(text)
	if err != nil {
		return err
	}
	k.mu.Lock()
	fulfilled := !k.done && k.caughtUp(&q)
	k.mu.Unlock()
	if fulfilled {
		return nil
	}
	waiting, cancel := withReplyMargin(ctx) // derived only now, so that the fast path does not allocate
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	answers := make(chan issuerReply)
	for _, p := range q.open {
		asking.Go(func() { k.queryIssuer(waiting, p, answers) })
	}
	k.requestMissing(&q)
	for {
		k.mu.Lock()
		if k.done {
			dropped := k.dropped
			k.mu.Unlock()
			if dropped {
				return fmt.Errorf("%w: keyspace %s was just removed, or this node left it; retry", client.ErrNotCaughtUp, k.name)
			}
			return client.ErrDraining
		}
		if k.caughtUp(&q) {
			k.mu.Unlock()
			return nil
		}
		changed := k.awaitChange()
		k.mu.Unlock()
		select {
		case <-changed:
		case a := <-answers:
			if q.applyReply(a) {
				k.requestMissing(&q)
			}
		case <-waiting.Done():
			return q.timeoutError()
		}
	}
}

// withReplyMargin returns a context that expires slightly before ctx. That leaves time
// to send the client a definite error, instead of a timeout with an unknown outcome.
func withReplyMargin(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/ackMargin, ackMarginMax)))
}

// requestMissing asks the replicator to fetch the dots that q is waiting for, unless
// they arrive on their own.
func (k *Keyspace) requestMissing(q *tokenWait) {
	if len(q.dots) > 0 {
		now := k.env.now()
		k.drive(now, func() { k.rep.Seek(now, q.from, q.dots) })
	}
}

// An issuerReply is the result of asking the replica that issued part of a consistency
// token for its clock.
type issuerReply struct {
	of token.Replica
	issuerClock
	err error
}

// queryIssuer asks the replica that issued the token part p for its current clock. That
// clock includes everything that the token covers. queryIssuer sends each result on the
// channel answers, and retries with backoff until it gets a clock or learns that the
// replica is gone.
func (k *Keyspace) queryIssuer(ctx context.Context, p token.Part, answers chan<- issuerReply) {
	if k.env.Inquire == nil {
		return
	}
	for pause := issuerRetryMin; ; pause = backoff.Next(pause, issuerRetryMin, issuerRetryMax) {
		a := issuerReply{of: p.Issuer}
		body, err := k.env.Inquire(ctx, k.id, p.Issuer.Inc, p.Issuer.ID)
		if err == nil {
			a.issuerClock, err = parseIssuerClock(body)
		}
		a.err = err
		select {
		case answers <- a:
		case <-ctx.Done():
			return
		}
		if err == nil || errors.Is(err, client.ErrNotFound) {
			return
		}
		if wait.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// applyReply merges into q the clock that a token's issuer has reported. That turns one
// unverified part of the token (in q.open) into a list of dots to wait for. applyReply
// reports whether it did so.
func (q *tokenWait) applyReply(a issuerReply) bool {
	if q.compared = false; a.err != nil {
		q.lastErr = a.err
		return false
	}
	for i, p := range q.open {
		if p.Issuer == a.of {
			q.open = append(q.open[:i:i], q.open[i+1:]...)
			q.dots = q.dots.Union(a.dots)
			q.from, q.horizon = a.of.Inc, max(q.horizon, a.horizon)
			return true
		}
	}
	return false // the part was verified locally in the meantime
}

// timeoutError returns an error that describes what q is still waiting for.
func (q *tokenWait) timeoutError() error {
	switch {
	case q.later:
		return fmt.Errorf("%w: the keyspace was removed and created again, and this node has not learned of that yet; retry", client.ErrNotCaughtUp)
	case len(q.open) > 0 && errors.Is(q.lastErr, client.ErrNotFound):
		return fmt.Errorf("%w: the consistency token can no longer be verified because the node that issued it has restarted; start a new client session", client.ErrNotCaughtUp)
	case len(q.open) > 0:
		return fmt.Errorf("%w: cannot reach the node that issued the consistency token: %v", client.ErrNotCaughtUp, q.lastErr)
	}
	return fmt.Errorf("%w: %d writes have not arrived yet at this node, and the consistency token requires them; retry", client.ErrNotCaughtUp, max(q.dots.Len()+q.shown.Len(), 1))
}

// A tokenRecorder builds the consistency token for one response, which may consist of
// several pages.
type tokenRecorder struct {
	k     *Keyspace
	out   *client.Token // where to store the token; nil if the client did not ask for one
	shown crdt.Dots     // dots of returned cells that are not in the clock yet
}

// record updates the token to cover everything that the response is based on. Call it
// after reading the cells with the given dots and before returning them. The clock only
// grows, so the current clock covers what the read saw.
//
// Provisional cells, from an unfinished anti-entropy round, are not in the clock, so
// the token lists their dots explicitly. If there are too many to fit, record waits for
// the round to finish.
func (w *tokenRecorder) record(ctx context.Context, dots ...crdt.Dot) error {
	k := w.k
	if w.out == nil || k.origin != 0 { // reads from a mirror need no token
		return nil
	}
	for {
		k.mu.Lock()
		clock := k.rep.Replica().Clock()
		w.shown = clock.Missing(w.shown)
		var more []crdt.Dot
		for _, d := range dots {
			if !clock.Contains(d) {
				more = append(more, d)
			}
		}
		w.shown, dots = w.shown.Union(crdt.DotsOf(more...)), nil
		text, err := k.token(w.shown)
		if err == nil {
			k.mu.Unlock()
			*w.out = text
			return nil
		}
		if k.done {
			k.mu.Unlock()
			return client.ErrDraining
		}
		changed := k.awaitChange()
		k.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%w: this node is still syncing with a peer and cannot issue a consistency token for the data it has just received; retry", client.ErrNotCaughtUp)
		}
	}
}
