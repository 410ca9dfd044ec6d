package feed

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/crdt"
)

// A Source is the keyspace whose changes a Feed delivers.
type Source interface {
	// Entry converts a current or former visible cell to its user-facing form. It must
	// be safe for concurrent use.
	Entry(c *crdt.Cell) client.Entry
	// Page appends one page of visible cells, for the keys that have the given prefix
	// and are >= from. If the result more is true, the result next is the key at which
	// the following page starts. Page is called with the keyspace's mutex held.
	Page(cells []*crdt.Cell, prefix, from string) (_ []*crdt.Cell, next string, more bool)
	// Causal reports whether the keyspace uses causal order. If so, watches must not
	// skip versions, because a skipped version may be the cause of another change. It
	// must be safe for concurrent use.
	Causal() bool
}

// A Feed delivers the changes of a keyspace to its watches. It is safe for concurrent
// use, except that some methods require the keyspace's mutex.
type Feed struct {
	source  Source
	owner   *sync.Mutex // the keyspace's mutex; acquired before any mutex in this package
	id      string      // random ID embedded in cursors, to detect cursors from other nodes or earlier runs
	hub     *hub
	watches atomic.Int64

	log changeLog // modified only with owner held

	// The fields below are protected by owner.
	cursors cursorRange
	aged    uint64 // number of the newest change that Trim has processed
}

// New returns an empty Feed. owner is the keyspace's mutex.
func New(owner *sync.Mutex, source Source) *Feed {
	f := &Feed{source: source, owner: owner, id: fmt.Sprintf("%016x", rand.Uint64())}
	f.hub = newHub(&f.log, owner)
	return f
}

// Tell appends c to the log and notifies the watches. It does not block. The caller
// must hold the keyspace's mutex.
func (f *Feed) Tell(c Change) {
	f.log.publish(f.log.add(c))
	f.hub.changed(c.size())
}

// Last returns the number of the newest change, or 0 if there has been none.
func (f *Feed) Last() uint64 { return f.log.last.Load() }

// Oldest returns the number of the oldest change in the log, or Last()+1 if the log is
// empty.
func (f *Feed) Oldest() uint64 { return f.log.oldest() }

// At returns change n, which must be at most Last(). ok is false if the log has dropped
// it.
func (f *Feed) At(n uint64) (c Change, ok bool) {
	c, _, ok = f.log.at(n)
	return c, ok
}

// Watches returns the number of open watches.
func (f *Feed) Watches() int { return int(f.watches.Load()) }

// Close ends all watches with client.ErrDraining. The caller must hold the keyspace's
// mutex.
func (f *Feed) Close() { f.hub.close() }

// Wait blocks until the Feed's goroutines have exited. Call it after Close.
func (f *Feed) Wait() { f.hub.wait() }

// Watch opens a watch as documented at [client.Keyspace]. The caller must hold the
// keyspace's mutex.
func (f *Feed) Watch(prefix string, o *client.WatchOptions) (client.Watch, error) {
	return f.WatchJoining(prefix, o, Join{})
}

// WatchJoining is like Watch, for a replica that may still be in its initial sync.
func (f *Feed) WatchJoining(prefix string, o *client.WatchOptions, join Join) (client.Watch, error) {
	var opts client.WatchOptions
	if o != nil {
		opts = *o
	}
	w := &watch{feed: f, prefix: prefix, from: prefix, woken: make(chan struct{}, 1)}
	var resume uint64
	w.phase = phaseSnapshot
	if opts.UpdatesOnly {
		w.phase = phaseSynced
	}
	last := f.Last()
	if opts.From != "" {
		origin, n, err := parseCursor(opts.From)
		if err != nil {
			return nil, err
		}
		w.phase = phaseResync
		if origin == f.id && n <= last && n+1 >= f.Oldest() {
			w.phase, resume = phaseChanges, n+1
		}
	}
	f.hub.register(w)
	w.seen, w.next = w.group.count.Load(), last+1
	if w.phase == phaseChanges {
		w.next, w.upTo = resume, last
		if i, ok := w.group.since(resume - 1); ok {
			w.seen, w.upTo = i, 0
		}
	}
	w.ready = w.seen
	f.cursors.open(w.next-1, f.Oldest())
	if w.join = join; join.Done != nil && (!join.HoldSynced || w.phase == phaseChanges) {
		w.staleSince.Store(new(time.Now()))
	}
	f.watches.Add(1)
	return client.Filter(w, o), nil
}

// cursor returns the cursor of change n, which has the form "<feed ID>-<n>".
func (f *Feed) cursor(n uint64) client.Cursor {
	b := append(append(make([]byte, 0, 40), f.id...), '-')
	return client.Cursor(strconv.AppendUint(b, n, 10))
}

// CheckCursor returns an error if c is not a well-formed cursor of an eventual keyspace.
func CheckCursor(c client.Cursor) error {
	_, _, err := parseCursor(c)
	return err
}

func parseCursor(c client.Cursor) (log string, n uint64, err error) {
	log, number, _ := strings.Cut(string(c), "-")
	_, err1 := strconv.ParseUint(log, 16, 64)
	n, err2 := strconv.ParseUint(number, 10, 64)
	if err1 != nil || err2 != nil {
		return "", 0, fmt.Errorf("%w: invalid watch cursor %q; use a cursor that a watch of this keyspace returned", client.ErrBadRequest, c)
	}
	return log, n, nil
}

// event fills ev with the user-facing form of c, which is change number n.
func (f *Feed) event(ev *client.Event, n uint64, c Change) {
	*ev = client.Event{Cursor: f.cursor(n), Mine: c.Mine}
	if c.Prev != nil {
		prev := f.source.Entry(c.Prev)
		ev.Prev = &prev // a pointer keeps the event small: hundreds of watches may copy it
	}
	if c.Next != nil {
		ev.Type, ev.Entry = client.EventPut, f.source.Entry(c.Next)
		return
	}
	ev.Type, ev.Entry = client.EventDelete, client.Entry{Key: c.Key()}
	switch c.Why {
	case crdt.Shown:
		ev.Reason = client.ReasonDeleted
	case crdt.HiddenExpired:
		ev.Reason = client.ReasonExpired
	default:
		ev.Reason = client.ReasonOwnerFailed
	}
}
