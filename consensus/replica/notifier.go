package replica

import (
	"github.com/meshkv/meshkv/consensus/machine"
	"github.com/meshkv/meshkv/internal/base/wait"
)

// A notifier wakes goroutines that wait for a change in the state machine: key watches,
// and calls that wait for a lock. It stores no events; a woken goroutine reads the
// state machine itself. It is protected by state.mu.
type notifier struct {
	prefixes map[string]map[*Watcher]struct{}
	lengths  map[int]int // number of watched prefixes of each length
	locks    map[lockKey]map[chan struct{}]struct{}
	woken    map[*Watcher]struct{} // watchers to wake at the next flush
	changed  map[lockKey]struct{}  // lock waiters to wake at the next flush
}

// A lockKey identifies one request for a lock, or the whole lock if claim is zero.
type lockKey struct {
	name  string
	claim machine.ClaimID
}

func newNotifier() notifier {
	return notifier{
		prefixes: make(map[string]map[*Watcher]struct{}), lengths: make(map[int]int),
		locks: make(map[lockKey]map[chan struct{}]struct{}), woken: make(map[*Watcher]struct{}), changed: make(map[lockKey]struct{}),
	}
}

func (h *notifier) add(w *Watcher) {
	set := h.prefixes[w.prefix]
	if set == nil {
		set = make(map[*Watcher]struct{})
		h.prefixes[w.prefix] = set
		h.lengths[len(w.prefix)]++
	}
	set[w] = struct{}{}
}

func (h *notifier) remove(w *Watcher) {
	set := h.prefixes[w.prefix]
	if _, ok := set[w]; !ok {
		return
	}
	delete(set, w)
	delete(h.woken, w)
	if len(set) > 0 {
		return
	}
	delete(h.prefixes, w.prefix)
	if h.lengths[len(w.prefix)]--; h.lengths[len(w.prefix)] == 0 {
		delete(h.lengths, len(w.prefix))
	}
}

// record marks the waiters that a command's result affects. For each change, it costs
// one map lookup per distinct prefix length, plus a check of each watcher of a matching
// prefix.
func (h *notifier) record(res *machine.Result) {
	for _, c := range res.Changes {
		key := c.Key()
		for n := range h.lengths {
			if n > len(key) {
				continue
			}
			for w := range h.prefixes[key[:n]] {
				if w.span.Contains(key) {
					w.markPending(c.Revision)
					h.woken[w] = struct{}{}
				}
			}
		}
	}
	for i := range res.Locks {
		ev := &res.Locks[i]
		for _, key := range [...]lockKey{{name: ev.Name}, {ev.Name, ev.Claim}} {
			if len(h.locks[key]) > 0 {
				h.changed[key] = struct{}{}
			}
		}
	}
}

// flush wakes the waiters that record has marked.
func (h *notifier) flush() {
	for w := range h.woken {
		wait.Notify(w.wake)
		delete(h.woken, w)
	}
	for key := range h.changed {
		h.wakeLock(key)
		delete(h.changed, key)
	}
}

func (h *notifier) wakeLock(key lockKey) {
	for c := range h.locks[key] {
		close(c)
	}
	delete(h.locks, key)
}

// wakeAll wakes every waiter. It is used when anything may have changed, such as after
// restoring a snapshot.
func (h *notifier) wakeAll() {
	for _, set := range h.prefixes {
		for w := range set {
			w.markPending(0)
			wait.Notify(w.wake)
		}
	}
	for key := range h.locks {
		h.wakeLock(key)
	}
}

// lockChange returns a channel that is closed at the next change to key. A caller that
// stops waiting must call forget.
func (h *notifier) lockChange(key lockKey) chan struct{} {
	c := make(chan struct{})
	set := h.locks[key]
	if set == nil {
		set = make(map[chan struct{}]struct{})
		h.locks[key] = set
	}
	set[c] = struct{}{}
	return c
}

func (h *notifier) forget(key lockKey, c chan struct{}) {
	delete(h.locks[key], c)
	if len(h.locks[key]) == 0 {
		delete(h.locks, key)
	}
}

// close closes all watchers and wakes all lock waiters.
func (h *notifier) close() {
	for _, set := range h.prefixes {
		for w := range set {
			w.closeLocked()
		}
	}
	for key := range h.locks {
		h.wakeLock(key)
	}
}
