package keyspace

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/token"
)

const (
	// maxGlimpsed bounds the dots of cells that a token names one by one.
	maxGlimpsed = 4096
	// inquireFirst is the pause before a node that was not reached is asked again, which
	// doubles up to inquireMost.
	inquireFirst = 50 * time.Millisecond
	inquireMost  = time.Second
)

// Await blocks until all that the token names is known here. ErrNotCaughtUp if ctx ends before that.
func (k *Keyspace) Await(ctx context.Context, text client.Token) error {
	if text == "" {
		return nil
	}
	q, err := k.questOf(text)
	if err != nil {
		return err
	}
	k.mu.Lock()
	fulfilled := !k.done && k.fulfilled(&q)
	k.mu.Unlock()
	if fulfilled {
		return nil
	}
	waiting, cancel := answerable(ctx) // and not ctx, which would cost memory where there is nothing to wait for
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	answers := make(chan answer)
	for _, p := range q.open {
		asking.Go(func() { k.inquire(waiting, p, answers) })
	}
	k.seek(&q)
	for {
		k.mu.Lock()
		if k.done {
			dropped := k.dropped
			k.mu.Unlock()
			if dropped {
				return fmt.Errorf("%w: keyspace %s has just been removed, or left by this node: ask again", client.ErrNotCaughtUp, k.name)
			}
			return client.ErrDraining
		}
		if k.fulfilled(&q) {
			k.mu.Unlock()
			return nil
		}
		changed := k.awaitChange()
		k.mu.Unlock()
		select {
		case <-changed:
		case a := <-answers:
			if q.heed(a) {
				k.seek(&q)
			}
		case <-waiting.Done():
			return q.unfulfilled()
		}
	}
}

// answerable is ctx with a margin, in which the caller can still be told that nothing was
// done.
func answerable(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-min(time.Until(deadline)/ackMargin, ackMarginMax)))
}

// seek has the dots asked for that are missing, if they do not come by themselves.
func (k *Keyspace) seek(q *quest) {
	if len(q.dots) > 0 {
		now := k.env.now()
		k.drive(now, func() { k.rep.Seek(now, q.from, q.dots) })
	}
}

// answer is what the replica said that gave a part of a token, or why it did not.
type answer struct {
	of token.Replica
	knowledge
	err error
}

// inquire asks for what the replica of p knows now, which is all that it knew then and a
// little more, until there is an answer.
func (k *Keyspace) inquire(ctx context.Context, p token.Part, answers chan<- answer) {
	if k.env.Inquire == nil {
		return
	}
	for pause := inquireFirst; ; pause = min(2*pause, inquireMost) {
		a := answer{of: p.Of}
		body, err := k.env.Inquire(ctx, k.id, p.Of.Inc, p.Of.Life)
		if err == nil {
			a.knowledge, err = parseKnowledge(body)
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
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// heed takes an answer over, and reports whether it says what is to be waited for.
func (q *quest) heed(a answer) bool {
	if q.compared = false; a.err != nil {
		q.why = a.err
		return false
	}
	for i, p := range q.open {
		if p.Of == a.of {
			q.open = append(q.open[:i:i], q.open[i+1:]...)
			q.dots = q.dots.Union(a.dots)
			q.from, q.horizon = a.of.Inc, max(q.horizon, a.horizon)
			return true
		}
	}
	return false // proven meanwhile
}

// unfulfilled says what was waited for.
func (q *quest) unfulfilled() error {
	switch {
	case q.later:
		return fmt.Errorf("%w: the keyspace was removed and made anew, and this node has not heard of it yet", client.ErrNotCaughtUp)
	case len(q.open) > 0 && errors.Is(q.why, client.ErrNotFound):
		return fmt.Errorf("%w: what it stands for cannot be told any more, since the node that gave it has started anew: begin a new session", client.ErrNotCaughtUp)
	case len(q.open) > 0:
		return fmt.Errorf("%w: the node that gave it was not reached: %v", client.ErrNotCaughtUp, q.why)
	}
	return fmt.Errorf("%w: %d writes are still on their way", client.ErrNotCaughtUp, max(q.dots.Len()+q.shown.Len(), 1))
}

// A witness gives the token of one answer, page by page.
type witness struct {
	k     *Keyspace
	out   *client.Token // nil: none is asked for
	shown crdt.Dots     // that were not known when they were shown
}

// saw sets the token to one that names all that an answer was made of. It is called after
// the cells with these dots were read, and before they are shown. What the replica knew
// then it knows now. A cell that a reconciliation has brought, and that is not known
// before its end, is named; if those are too many, it waits for the end.
func (w *witness) saw(ctx context.Context, dots ...crdt.Dot) error {
	k := w.k
	if w.out == nil || k.origin != 0 { // readers of a strong keyspace need none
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
			return fmt.Errorf("%w: a reconciliation has not ended yet, and a token cannot name all that it has brought so far", client.ErrNotCaughtUp)
		}
	}
}
