package client

import (
	"context"
	"errors"
	"iter"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidwall/btree"

	"github.com/meshkv/meshkv/internal/base/backoff"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A MapChange describes how one key of a [Map] changed. Prev is nil for a new key, and
// Next is nil for a removed key. Both are shared and must not be modified.
type MapChange struct {
	Key        string
	Prev, Next *Entry
	Reason     Reason // why the key was removed; empty if unknown
}

// MapOptions configure a [Map]. A nil pointer and zero fields select the defaults.
type MapOptions struct {
	// OneKey treats the prefix as an exact key, so the map has at most one entry.
	OneKey bool
	// OnChange is called for every change, including the entries of the initial
	// snapshot. Calls are sequential, happen after the map has been updated, and hold
	// no lock of the map. The map is not updated while OnChange runs; the node
	// coalesces the changes that happen meanwhile.
	OnChange func(MapChange)
	// MaxBackoff caps the delay before the map reopens a watch that the node rejected
	// or ended. The delay starts at 50ms and doubles. Default 2s.
	MaxBackoff time.Duration
}

// A Map is an in-memory copy of the entries under a prefix, kept up to date by a watch.
// It is safe for concurrent use.
//
// A Map survives lost connections, node restarts, failover to another node and falling
// behind, and it reopens its watch if that fails temporarily. In each case it compares
// a fresh snapshot with its contents and applies the difference. Until then it serves
// the old contents and reports itself as [Map.Stale].
//
// Its memory use is that of the entries, plus one unfinished transaction and the
// watch's buffer.
type Map struct {
	ks      Keyspace
	prefix  string
	opts    MapOptions
	cancel  context.CancelFunc
	done    chan struct{} // closed when the map stops updating
	synced  chan struct{} // closed when the first snapshot is complete
	changed chan struct{} // capacity 1

	recheckDue atomic.Bool // a call of recheckStale is scheduled

	mu         sync.RWMutex // protects the fields below
	entries    entryIndex   // a B-tree; see treeOf
	view       *view        // applies watch events to entries
	staleSince time.Time    // when the map became stale; zero while it is up to date
	watch      Watch
	err        error
}

// NewMap starts copying the entries under prefix and returns immediately. Wait for
// [Map.Synced] before relying on the contents. The caller must Close the map.
func NewMap(ks Keyspace, prefix string, o *MapOptions) *Map {
	opts := *copyOf(o)
	if opts.MaxBackoff <= 0 {
		opts.MaxBackoff = 2 * time.Second
	}
	// Use a background context, because the watch runs until Close cancels it.
	ctx, cancel := context.WithCancel(context.Background())
	first := WatchOptions{untracked: true, table: new(string)}
	if opts.OneKey {
		first.key = prefix
	}
	m := &Map{ks: ks, prefix: prefix, opts: opts, cancel: cancel, staleSince: time.Now(),
		done: make(chan struct{}), synced: make(chan struct{}), changed: make(chan struct{}, 1), view: newView(first)}
	m.entries = new(btree.Map[string, *Entry])
	m.view.tracks, m.view.entries = true, m.entries // the Map stores the entries, so its watches need not keep a second copy
	go func() {
		defer close(m.done)
		m.follow(ctx)
	}()
	return m
}

// Close stops updating the map, which stays readable. Close waits for a running
// OnChange, so OnChange must not call it. It may be called more than once.
func (m *Map) Close() error {
	m.cancel()
	<-m.done
	return nil
}

// Get returns the entry for key and reports whether it exists. Like Range and Len, it
// does no I/O.
func (m *Map) Get(key string) (Entry, bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	e, ok := treeOf(m).Get(key)
	if !ok {
		return Entry{}, false
	}
	return *e, true
}

// treeOf returns the entries of m. The field has an interface type, and this is not a
// method, so that importers do not compile the B-tree again (golang/go#56718).
func treeOf(m *Map) *btree.Map[string, *Entry] {
	if m.entries == nil { // the zero Map is empty
		return new(btree.Map[string, *Entry])
	}
	return m.entries.(*btree.Map[string, *Entry])
}

// Len returns the number of entries.
func (m *Map) Len() int {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return treeOf(m).Len()
}

// Range yields the entries under prefix in byte order of their keys. It iterates over a
// snapshot that is taken when the iteration starts.
func (m *Map) Range(prefix string) iter.Seq[Entry] {
	return func(yield func(Entry) bool) {
		m.mu.Lock()
		entries := treeOf(m).Copy() // cheap: the tree is copy-on-write
		m.mu.Unlock()
		entries.Ascend(prefix, func(key string, e *Entry) bool {
			return strings.HasPrefix(key, prefix) && yield(*e)
		})
	}
}

// Synced returns a channel that is closed when the map has its first complete copy. If
// the node is still fetching the keyspace from its peers, the channel is closed only
// after that.
//
// There is one exception. A node that has never reached its cluster stops
// waiting after five seconds and serves its local data. The channel is then closed, but
// [Map.Stale] reports true until the node has the cluster's data.
func (m *Map) Synced() <-chan struct{} { return m.synced }

// Changed returns a channel that receives a value when the first copy is complete, and after
// every later change. Changes are coalesced: the channel buffers one value, so a reconcile loop
// that reads the map after each receive misses no state, and never delays the map. No value is
// sent in the middle of a snapshot. After [Map.Stale] has reported true, a value also follows when
// the map has caught up, so the loop can postpone work until then.
//
// The channel is meant for one receiver, and is never closed; also select on [Map.Done].
func (m *Map) Changed() <-chan struct{} { return m.changed }

// Stale reports whether the map may be missing changes, and since when. A map is stale before
// its first complete copy, and from each of these events until it has caught up:
//
//   - Its connection is lost. One that dies silently is noticed after three
//     DialOptions.PingIntervals.
//   - Its node has started, and lacks the data or the member list, or is cut off. A node is cut off
//     when no peer has answered for 3.5 seconds, which is before it hides the peers' ephemeral
//     keys. The map then stays stale until the node has been in contact again for 10 seconds, so
//     that those keys can return.
//   - The replica of a strong keyspace has had no leader for three seconds.
//
// A node that restarts with neither a data directory nor seeds is a new cluster of one. Its maps are
// not stale, although they are empty until its former peers have dialed it and sent their data.
//
// Before you act on the absence of a key, read the map first and call Stale afterwards. In the
// other order, the key could vanish between the two calls.
//
// A dialed node of version 0.5 reports that it is cut off only after 30 seconds without a link. One
// of version 0.4 or earlier does not report the last two events.
func (m *Map) Stale() (since time.Time, stale bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	since = m.staleSince
	if since.IsZero() {
		since = WatchStaleSince(m.watch)
	}
	if !since.IsZero() && m.err == nil && m.recheckDue.CompareAndSwap(false, true) {
		time.AfterFunc(staleRecheckInterval, m.recheckStale)
	}
	return since, !since.IsZero()
}

// staleRecheckInterval is how often a map that was found stale checks whether it has caught up.
// A watch has no event for that.
const staleRecheckInterval = 500 * time.Millisecond

// recheckStale signals Changed if the map has caught up. Otherwise Stale schedules it again.
func (m *Map) recheckStale() {
	m.recheckDue.Store(false)
	if _, stale := m.Stale(); !stale {
		wait.Notify(m.changed)
	}
}

// WatchStaleSince returns the time since which w may have been missing changes, because
// it lost its connection or its node is not in sync with the cluster; see [Map.Stale].
// It returns the zero time if w is up to date, or does not track staleness.
//
// A Watch from another package can support this function by implementing StaleSince()
// time.Time, which must be safe for concurrent use.
func WatchStaleSince(w Watch) time.Time {
	switch w := w.(type) {
	case *filteredWatch:
		return WatchStaleSince(w.Watch)
	case interface{ StaleSince() time.Time }:
		return w.StaleSince()
	}
	return time.Time{}
}

// Done returns a channel that is closed when the map stops updating. Err returns the
// reason.
func (m *Map) Done() <-chan struct{} { return m.done }

// Err returns nil while the map is being updated. Afterwards it returns ErrClosed, if the map, its
// Client or its embedded node was closed, or else the permanent error with which the keyspace
// rejected the watch, such as ErrDenied after the client or its node was revoked.
func (m *Map) Err() error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.err
}

// follow runs watches, reopening them with backoff, until ctx is done or an error is
// permanent.
func (m *Map) follow(ctx context.Context) {
	delay := minBackoff
	for {
		received, err := m.read(ctx)
		if ctx.Err() != nil {
			err = ErrClosed
		}
		m.mu.Lock()
		m.markStale()
		if !watchRetryable(err) && !errors.Is(err, errGaveUp) && !errors.Is(err, ErrTimeout) {
			m.err = err
		}
		failed := m.err != nil
		m.mu.Unlock()
		if failed {
			return
		}
		if received {
			delay = minBackoff
		}
		if wait.Sleep(ctx, delay) != nil {
			delay = minBackoff
			continue
		}
		delay = backoff.Next(delay, minBackoff, m.opts.MaxBackoff)
	}
}

// markStale records when the map stopped being up to date, unless it is stale already.
// m.mu must be held.
func (m *Map) markStale() {
	if !m.staleSince.IsZero() {
		return
	}
	if m.staleSince = WatchStaleSince(m.watch); m.staleSince.IsZero() {
		m.staleSince = time.Now()
	}
}

// read opens a watch and applies its events until it fails. It reports whether any
// event was received.
func (m *Map) read(ctx context.Context) (received bool, err error) {
	m.mu.Lock()
	o, _ := m.view.reopen(nil)
	m.mu.Unlock()
	w, err := m.ks.Watch(ctx, m.prefix, &o)
	if err != nil {
		return false, err
	}
	defer w.Close()
	m.mu.Lock()
	m.watch = w
	m.view.accepted()
	// A resumed watch misses nothing, so the map is up to date again. If the node
	// cannot resume, it sends a resync, which marks the map as stale.
	if o.From != "" {
		m.staleSince = time.Time{}
	}
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		m.markStale()
		m.watch = nil
		m.mu.Unlock()
	}()
	for ctx.Err() == nil { // check ctx here, because Next ignores it while events are buffered
		ev, err := w.Next(ctx)
		if err != nil {
			return received, err
		}
		received = true
		var buf [1]Event // most events change one key
		changes, complete := m.step(ev, buf[:0])
		for _, ev := range changes {
			m.notify(ev)
		}
		if complete && (len(changes) > 0 || ev.Type == EventSynced) {
			wait.Notify(m.changed)
		}
	}
	return received, ctx.Err()
}

// step applies ev to the map, appends the resulting change events to changes, and
// returns that slice. The events of a transaction are buffered, and applied together
// when its last event arrives. The result complete is false during a snapshot.
func (m *Map) step(ev Event, changes []Event) (_ []Event, complete bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changes = m.view.step(ev, changes)
	switch ev.Type {
	case EventResync:
		m.markStale()
	case EventSynced:
		m.staleSince = time.Time{}
		if !wait.Closed(m.synced) {
			close(m.synced)
		}
	}
	return changes, m.view.phase == phaseLive
}

func (m *Map) notify(ev Event) {
	if m.opts.OnChange == nil || ev.Type != EventPut && ev.Type != EventDelete {
		return
	}
	c := MapChange{Key: ev.Entry.Key, Prev: ev.Prev, Reason: ev.Reason}
	if ev.Type == EventPut {
		// Pass the map's own *Entry, so that the same pointer is Prev in the key's next
		// change. No lock is needed, because only this goroutine modifies the view.
		if c.Next, _ = m.view.entries.Get(c.Key); c.Next == nil || c.Next.Version != ev.Entry.Version {
			c.Next = new(ev.Entry) // the map already holds a later entry, because a third-party Keyspace changed the key twice in one transaction
		}
	}
	m.opts.OnChange(c)
}
