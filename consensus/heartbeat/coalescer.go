package heartbeat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Errors returned by this package. Match them with errors.Is.
var (
	// ErrUnanswered means that the peer has no replica of the group, or that its
	// replica did not answer.
	ErrUnanswered = errors.New("heartbeat was not answered")
	// ErrClosed means that the Line or the Coalescer is closed.
	ErrClosed = errors.New("heartbeat line is closed")
	// ErrTaken means that the group already has an open Line.
	ErrTaken = errors.New("group already has a heartbeat line")
	// ErrName means that a group name is empty or longer than 255 bytes.
	ErrName = errors.New("invalid group name")
)

// A Caller sends body to Coalescer.Serve on node and returns the result. It must not
// retain body.
type Caller func(ctx context.Context, node string, body []byte) ([]byte, error)

const (
	// window is the interval between two messages to a node. It must be much shorter
	// than the election timeout.
	window = 150 * time.Millisecond
	// timeout limits one call to a nearby node; see path.callTimeout for distant ones. If
	// a call times out, each group sends its heartbeats over its own transport.
	//
	// This fallback must start before the leader steps down, which it does after 500 ms
	// without contact with a quorum. So this timeout, the interval between messages
	// (window) and the 100 ms between Raft's heartbeats must add up to less than 500
	// ms.
	timeout = 140 * time.Millisecond
	// maxUnawaited is how many times in a row a heartbeat is repeated while no Send
	// call is waiting for its answer. After that the heartbeat is dropped: a leader
	// calls Send at least every 100 ms, so the replica must have lost leadership.
	maxUnawaited = 2
)

// A Coalescer sends and answers the heartbeats of all Raft groups of a node. It is safe
// for concurrent use.
type Coalescer struct {
	call  Caller
	Stats Stats

	ctx    context.Context // parent of all calls; Close cancels it while holding mu
	cancel context.CancelFunc
	work   sync.WaitGroup // sendLoop and the calls in flight

	mu      sync.Mutex // protects the fields below and all repeatingBeats
	lines   map[string]*Line
	paths   map[string]*path // by node
	looping bool             // sendLoop is running, which it does while any heartbeat repeats
}

// A repeatingBeat is a heartbeat that is included in every message to its node.
type repeatingBeat struct {
	groupBeat
	line      *Line
	last      *Answer    // last answer passed to Send or an interceptor; nil if none yet
	waiter    chan reply // result channel (capacity 1) of the waiting Send, or nil
	lastSend  time.Time  // time of the most recent Send
	unawaited int        // consecutive messages sent while no Send was waiting
}

// complete makes the waiting Send, if any, return a and err. The caller must hold
// Coalescer.mu.
func (s *repeatingBeat) complete(a Answer, err error) {
	if s.waiter != nil {
		s.waiter <- reply{a, err}
		s.waiter = nil
	}
}

type reply struct {
	answer Answer
	err    error
}

// New returns a Coalescer that sends its messages with call.
func New(call Caller) *Coalescer {
	c := &Coalescer{call: call, lines: make(map[string]*Line), paths: make(map[string]*path)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// Stats holds a Coalescer's cumulative counters.
type Stats struct {
	Beats     atomic.Uint64 // heartbeats sent
	Messages  atomic.Uint64 // messages sent; each carries one or more heartbeats
	Malformed atomic.Uint64 // received messages that could not be decoded
}

// Close cancels the calls in flight and waits for them. Afterward, Send returns
// ErrClosed. It is safe to call more than once.
func (c *Coalescer) Close() {
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	c.work.Wait()
}

// Line registers and returns the Line of the named group. Closing the Line frees the
// name. The error matches ErrTaken, ErrName or ErrClosed.
func (c *Coalescer) Line(name string) (*Line, error) {
	if name == "" || len(name) > 255 {
		return nil, fmt.Errorf("%w: must have 1 to 255 bytes, not %d", ErrName, len(name))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ctx.Err() != nil:
		return nil, ErrClosed
	case c.lines[name] != nil:
		return nil, ErrTaken
	}
	l := &Line{coalescer: c, name: name, done: make(chan struct{}), repeating: make(map[string]*repeatingBeat), interceptors: make(map[string]*interceptor)}
	c.lines[name] = l
	return l, nil
}

// A Line is one Raft group's handle on a Coalescer. It sends and answers that group's
// heartbeats.
type Line struct {
	coalescer *Coalescer
	name      string
	done      chan struct{}

	mu      sync.RWMutex              // protects the fields below; read-locked while handler runs
	handler func(Beat) (Answer, bool) // answers incoming heartbeats; may be nil
	closed  bool

	// These maps are keyed by node, and protected by Coalescer.mu.
	repeating    map[string]*repeatingBeat
	interceptors map[string]*interceptor
}

// An interceptor receives routine answers in place of Send. See Line.Intercept.
type interceptor func(Beat, Answer) bool

// Intercept passes routine answers from the given node to the function intercept,
// instead of returning them from Send. An answer is routine if the follower still
// accepts this leader in the same term, and the follower's commit index has not
// decreased.
//
// The function must not block. It returns true if it has delivered the answer to Raft;
// otherwise Send returns the answer. The function stays installed until stop is called
// or another function replaces it, and may be called once more after that.
func (l *Line) Intercept(node string, intercept interceptor) (stop func()) {
	l.coalescer.mu.Lock()
	defer l.coalescer.mu.Unlock()
	l.interceptors[node] = &intercept
	return func() {
		l.coalescer.mu.Lock()
		defer l.coalescer.mu.Unlock()
		if l.interceptors[node] == &intercept {
			delete(l.interceptors, node)
		}
	}
}

// Handle sets the function that answers the group's incoming heartbeats. h must return
// quickly; if it cannot answer, it returns false.
func (l *Line) Handle(h func(Beat) (Answer, bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.handler = h
	}
}

// answer returns the handler's answer to b. It returns false if there is no handler or
// the handler cannot answer.
func (l *Line) answer(b Beat) (Answer, bool) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if l.handler == nil {
		return Answer{}, false
	}
	return l.handler(b)
}

// Close makes waiting Send calls return, stops answering incoming heartbeats, and waits
// for a running handler to return. It is safe to call more than once.
func (l *Line) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	l.closed, l.handler = true, nil
	close(l.done)
	l.coalescer.mu.Lock()
	defer l.coalescer.mu.Unlock()
	delete(l.coalescer.lines, l.name)
}

// Send makes b the heartbeat that the group repeats to node, replacing any other. Every
// periodic message to that node carries b, as long as Send is called again within a few
// messages.
//
// Send returns the first answer to a message that was sent after the call. If a
// function installed with [Line.Intercept] consumes that answer, Send keeps waiting,
// which avoids waking Raft for answers that change nothing. Send returns at most one
// message interval plus one call timeout after the last consumed answer. Only one Send
// per node may wait at a time.
//
// From a failed call to node until the next successful one, Send returns ErrUnanswered
// without waiting, and the periodic messages only probe the node. Otherwise every
// heartbeat would spend a timeout here and a round trip on the group's own transport, and
// on a wide-area link their sum exceeds the leader's lease.
//
// The error matches ErrUnanswered or ErrClosed, or comes from the Caller. After an
// error the heartbeat may still have been received. Send takes no context because Raft's
// transport has none; Close interrupts it.
func (l *Line) Send(node string, b Beat) (Answer, error) {
	w := make(chan reply, 1)
	if err := l.coalescer.register(node, l, b, w); err != nil {
		return Answer{}, err
	}
	select {
	case r := <-w:
		return r.answer, r.err
	case <-l.done:
		return Answer{}, ErrClosed
	}
}

// StopAll stops all repeating heartbeats of the group, and makes waiting Send calls
// return. Call it when this node stops being the leader.
func (l *Line) StopAll() {
	l.coalescer.mu.Lock()
	defer l.coalescer.mu.Unlock()
	for _, s := range l.repeating {
		if s.last != nil {
			s.complete(*s.last, nil)
		}
		s.complete(Answer{}, ErrUnanswered)
	}
	clear(l.repeating)
}

// Ask sends b immediately, in a message of its own, and returns the answer. A leader
// uses it to confirm its leadership. It waits at most maxWait, and never longer than
// the timeout of a regular message.
func (l *Line) Ask(node string, b Beat, maxWait time.Duration) (Answer, error) {
	c := l.coalescer
	c.mu.Lock()
	err := c.checkSendable(b)
	if err == nil {
		c.work.Add(1)
	}
	maxWait = min(maxWait, c.path(node).callTimeout())
	c.mu.Unlock()
	if err != nil {
		return Answer{}, err
	}
	defer c.work.Done()
	answers, err := c.send(node, []groupBeat{{l.name, b}}, maxWait)
	switch {
	case err != nil:
		return Answer{}, err
	case answers[0] == nil:
		return Answer{}, ErrUnanswered
	}
	return *answers[0], nil
}

// checkSendable returns an error if the Coalescer is closed or b is too large to
// encode. The caller must hold c.mu.
func (c *Coalescer) checkSendable(b Beat) error {
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	if len(b.Leader) > maxText || len(b.Addr) > maxText {
		return ErrMalformed
	}
	return nil
}

// register makes b the heartbeat that the Line l repeats to the given node. The answer
// is delivered on the channel w.
func (c *Coalescer) register(node string, l *Line, b Beat, w chan reply) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.checkSendable(b); err != nil {
		return err
	}
	if c.lines[l.name] != l {
		return ErrClosed
	}
	s := l.repeating[node]
	if s != nil {
		s.complete(Answer{}, ErrUnanswered)
	}
	if s == nil || s.Beat != b {
		s = &repeatingBeat{groupBeat: groupBeat{l.name, b}, line: l}
		l.repeating[node] = s
	}
	s.waiter, s.lastSend, s.unawaited = w, time.Now(), 0
	if c.path(node).failing {
		s.complete(Answer{}, ErrUnanswered)
	}
	if !c.looping {
		c.looping = true
		c.work.Go(c.sendLoop)
	}
	return nil
}

// drop stops repeating s. The caller must hold Coalescer.mu.
func (s *repeatingBeat) drop(node string) {
	if s.line.repeating[node] == s {
		delete(s.line.repeating, node)
	}
}

// A batch holds the heartbeats that one message carries to one node.
type batch struct {
	node    string
	beats   []*repeatingBeat // at most maxBeats
	timeout time.Duration
}

// sendLoop sends the repeating heartbeats to all nodes concurrently, once per window,
// and exits when none are left. A hung call does not delay later ones. Windows are
// aligned to the wall clock, so nodes with synchronized clocks send and receive in a
// single wakeup.
func (c *Coalescer) sendLoop() {
	timer := time.NewTimer(untilNextWindow(time.Now()))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-c.ctx.Done():
		}
		batches, more := c.collect()
		for _, b := range batches {
			// This cannot race with work.Wait: sendLoop is in the same WaitGroup, so
			// the counter is above zero.
			c.work.Go(func() { c.sendBatch(b) })
		}
		if !more {
			return
		}
		timer.Reset(untilNextWindow(time.Now()))
	}
}

// untilNextWindow returns the time from now until the next window starts. The result is
// always positive.
func untilNextWindow(now time.Time) time.Duration {
	return window - time.Duration(now.UnixNano()%int64(window))
}

// collect drops expired heartbeats and returns the batches to send now. The second
// result is true if any heartbeat still repeats.
func (c *Coalescer) collect() (batches []batch, more bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	due := make(map[string][]*repeatingBeat)
	for _, l := range c.lines {
		for node, s := range l.repeating {
			switch {
			case c.ctx.Err() != nil:
				s.complete(Answer{}, ErrClosed)
				s.drop(node)
				continue
			case s.waiter == nil && s.unawaited == maxUnawaited:
				s.drop(node)
				continue
			case s.waiter == nil:
				s.unawaited++
			}
			due[node] = append(due[node], s)
		}
	}
	for node, all := range due {
		for part := range slices.Chunk(all, maxBeats) {
			batches = append(batches, batch{node, part, c.path(node).callTimeout()})
		}
	}
	c.looping = len(batches) > 0
	return batches, c.looping
}

// sendBatch sends b, and delivers each answer to the waiting Send or to the
// interceptor.
func (c *Coalescer) sendBatch(b batch) {
	start := time.Now()
	beats := make([]groupBeat, len(b.beats))
	for i, s := range b.beats {
		beats[i] = s.groupBeat
	}
	answers, err := c.send(b.node, beats, b.timeout)
	took := time.Since(start)
	var intercepted []interception
	c.mu.Lock()
	p := c.path(b.node)
	if p.failing = err != nil; !p.failing {
		p.observe(took)
	}
	for i, s := range b.beats {
		switch {
		case start.Before(s.lastSend): // this message predates the latest Send, which needs a newer answer
		case err != nil || answers[i] == nil:
			s.complete(Answer{}, cmp.Or(err, ErrUnanswered))
			s.drop(b.node)
		case s.waiter == nil: // no Send receives this answer, so keep s.last; the next Send then notices any change
		default:
			a, before := answers[i], s.last
			s.last = a
			if intercept := s.line.interceptors[b.node]; intercept != nil && before != nil && a.isRoutine(s.Beat, before) {
				intercepted = append(intercepted, interception{s, *intercept, *a})
			} else {
				s.complete(*a, nil)
			}
		}
	}
	c.mu.Unlock()
	intercepted = slices.DeleteFunc(intercepted, func(t interception) bool { return t.intercept(t.Beat, t.answer) })
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range intercepted {
		if !start.Before(t.lastSend) {
			t.complete(t.answer, nil)
		}
	}
}

// An interception is an answer to pass to an interceptor after the mutex is released.
type interception struct {
	*repeatingBeat
	intercept interceptor
	answer    Answer
}

// isRoutine reports whether the follower accepted b in b's term, and whether the
// follower's commit index is at least as high as in its previous answer (the argument
// before).
func (a *Answer) isRoutine(b Beat, before *Answer) bool {
	return a.OK && a.Term == b.Term && a.Commit >= before.Commit
}

// send sends beats to node in one call, and returns an answer for each. An unanswered
// heartbeat has a nil entry.
func (c *Coalescer) send(node string, beats []groupBeat, timeout time.Duration) ([]*Answer, error) {
	c.Stats.Beats.Add(uint64(len(beats)))
	c.Stats.Messages.Add(1)
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	body, err := c.call(ctx, node, appendBeats(nil, beats))
	if err != nil {
		return nil, err
	}
	return decodeAnswers(body, len(beats))
}

// Serve handles a message from another node's Coalescer and returns the encoded
// answers. The error matches ErrMalformed.
func (c *Coalescer) Serve(body []byte) ([]byte, error) {
	beats, err := decodeBeats(body)
	if err != nil {
		c.Stats.Malformed.Add(1)
		return nil, err
	}
	lines := make([]*Line, len(beats))
	c.mu.Lock()
	for i, b := range beats {
		lines[i] = c.lines[b.group]
	}
	c.mu.Unlock()
	answers := make([]byte, 1, 1+16*len(beats))
	answers[0] = version
	for i, b := range beats {
		var a Answer
		var ok bool
		if lines[i] != nil {
			a, ok = lines[i].answer(b.Beat)
		}
		answers = appendAnswer(answers, a, ok)
	}
	return answers, nil
}
