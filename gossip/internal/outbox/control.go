package outbox

import "github.com/meshkv/meshkv/crdt"

// A Signal is a control message of which only the latest matters.
type Signal uint8

// The signals. The sender fills in its current state when it encodes one.
const (
	Hello Signal = 1 << iota
	Choke
	Behind
	abort
	busy
	prune
)

// Control holds the pending control messages that are not announcements or summaries.
type Control struct {
	due             Signal
	abortID, busyID uint64
	busyMs          uint64
	prunes          []crdt.Inc
	grafts          crdt.Dots
}

// Pending reports whether a message needs a frame.
func (c *Control) Pending() bool { return c.due != 0 || len(c.grafts) > 0 }

// Raise makes s due.
func (c *Control) Raise(s Signal) { c.due |= s }

// Take reports whether s is due, and clears it.
func (c *Control) Take(s Signal) bool {
	due := c.due&s != 0
	c.due &^= s
	return due
}

// Abort abandons an anti-entropy round.
func (c *Control) Abort(round uint64) { c.due, c.abortID = c.due|abort, round }

// TakeAbort returns the argument of the last Abort, once.
func (c *Control) TakeAbort() (round uint64, ok bool) { return c.abortID, c.Take(abort) }

// Busy refuses an anti-entropy round, which the peer may retry after ms milliseconds.
func (c *Control) Busy(round, ms uint64) { c.due, c.busyID, c.busyMs = c.due|busy, round, ms }

// TakeBusy returns the arguments of the last Busy, once.
func (c *Control) TakeBusy() (round, ms uint64, ok bool) { return c.busyID, c.busyMs, c.Take(busy) }

// Prune asks the peer to stop pushing a writer's ops. The request waits for a frame that is sent anyway,
// until FlushPrunes.
func (c *Control) Prune(writer crdt.Inc) { c.prunes = append(c.prunes, writer) }

// Prunes returns the number of writers that TakePrunes would return.
func (c *Control) Prunes() int { return len(c.prunes) }

// FlushPrunes makes the waiting PRUNE due, if there is one.
func (c *Control) FlushPrunes() {
	if len(c.prunes) > 0 {
		c.Raise(prune)
	}
}

// TakePrunes removes and returns the writers to prune. The result is valid until the next Prune.
func (c *Control) TakePrunes() (writers []crdt.Inc) {
	c.Take(prune)
	writers, c.prunes = c.prunes, c.prunes[:0]
	return writers
}

// Graft requests the ops with the given dots.
func (c *Control) Graft(dots crdt.Dots) { c.grafts = c.grafts.Union(dots) }

// Grafts returns the number of spans that TakeGrafts would return.
func (c *Control) Grafts() int { return len(c.grafts) }

// TakeGrafts removes and returns the dots to request.
func (c *Control) TakeGrafts() (dots crdt.Dots) {
	dots, c.grafts = c.grafts, nil
	return dots
}
