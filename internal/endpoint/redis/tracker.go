package redis

import (
	"context"
	"slices"
	"sync"

	"github.com/meshkv/meshkv/client"
)

// maxTrackedKeys limits the pairs of a key and a connection that a server remembers per
// keyspace. At the limit, an arbitrary key is invalidated to make room.
const maxTrackedKeys = 1_000_000

// A follower passes the changes under a prefix of a keyspace to a function.
type follower struct {
	cancel  context.CancelFunc
	ended   chan struct{} // closed when changes are no longer reported, before the call of lost
	running sync.WaitGroup
}

// follow opens a watch through api, and calls changed for each key that changes after it
// returns. If the watch fails or misses changes, it calls lost and ends.
func follow(ctx context.Context, api client.Caller, keyspace, prefix string, changed func(key string), lost func()) (*follower, error) {
	life, cancel := context.WithCancel(context.Background())
	defer context.AfterFunc(ctx, cancel)()
	w, err := api.Watch(life, &client.Call{Op: client.OpWatch, Keyspace: keyspace, Key: prefix, Watch: &client.WatchOptions{UpdatesOnly: true}})
	if err != nil {
		cancel()
		return nil, err
	}
	f := &follower{cancel: cancel, ended: make(chan struct{})}
	f.running.Go(func() {
		defer w.Close()
		for {
			switch ev, err := w.Next(life); {
			case err != nil, ev.Type == client.EventResync:
				close(f.ended)
				lost()
				return
			case ev.Type == client.EventPut, ev.Type == client.EventDelete:
				changed(ev.Entry.Key)
			}
		}
	})
	return f, nil
}

// stop ends the follower and waits for it. It may be called more than once.
func (f *follower) stop() {
	f.cancel()
	f.running.Wait()
}

// A tracker remembers which connections of a server have cached which keys of a keyspace,
// and invalidates a key when it changes at any node. All connections share its watch. It
// is safe for concurrent use.
type tracker struct {
	follower *follower

	mu      sync.Mutex // protects the fields below
	users   map[*invalidator]struct{}
	readers map[string][]*invalidator // by key; may include former users
	pairs   int                       // total length of the lists in readers
	ended   bool                      // the tracker no longer reports changes
}

// join adds a user. It returns false if the tracker has ended.
func (t *tracker) join(user *invalidator) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended {
		t.users[user] = struct{}{}
	}
	return !t.ended
}

// leave removes a user. The last user stops the watch.
func (t *tracker) leave(user *invalidator) {
	t.mu.Lock()
	delete(t.users, user)
	last := len(t.users) == 0
	t.ended = t.ended || last
	t.mu.Unlock()
	if last {
		t.follower.stop()
	}
}

// add arranges for the next change of key to be reported to user. It returns false if the
// tracker has ended.
func (t *tracker) add(key string, user *invalidator) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return false
	}
	if slices.Contains(t.readers[key], user) {
		return true
	}
	if t.pairs >= maxTrackedKeys {
		for victim := range t.readers {
			t.invalidateLocked(victim)
			break
		}
	}
	readers := t.readers[key]
	t.pairs -= len(readers)
	if len(readers) == cap(readers) { // drop former users before the list grows
		readers = slices.DeleteFunc(readers, func(reader *invalidator) bool {
			_, current := t.users[reader]
			return !current
		})
	}
	t.readers[key] = append(readers, user)
	t.pairs += len(readers) + 1
	return true
}

// invalidate reports a change of key to its readers, and forgets them.
func (t *tracker) invalidate(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.invalidateLocked(key)
}

func (t *tracker) invalidateLocked(key string) {
	for _, user := range t.readers[key] {
		user.invalidate(key)
	}
	t.pairs -= len(t.readers[key])
	delete(t.readers, key)
}

// end makes all users drop their caches. Their next read starts a new tracker.
func (t *tracker) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended, t.readers = true, nil
	for user := range t.users {
		user.invalidateAll()
	}
}

// joinTracker adds user to the tracker of a keyspace, which it starts if necessary. The
// tracker watches with the node's permissions, but reports only keys that a client was
// allowed to read.
func (s *Server) joinTracker(ctx context.Context, keyspace string, user *invalidator) (*tracker, error) {
	s.mu.Lock()
	t := s.trackers[keyspace]
	s.mu.Unlock()
	if t != nil && t.join(user) {
		return t, nil
	}
	// If several connections get here at once, each starts a tracker, and later
	// connections share the last one. That is correct, and no lock is held during I/O.
	t = &tracker{users: map[*invalidator]struct{}{user: {}}, readers: make(map[string][]*invalidator)}
	var err error
	t.follower, err = follow(ctx, s.api, keyspace, "", t.invalidate, t.end)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trackers[keyspace] = t
	return t, nil
}

// leaveTracker undoes joinTracker.
func (s *Server) leaveTracker(keyspace string, t *tracker, user *invalidator) {
	t.leave(user)
	select {
	case <-t.follower.ended:
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.trackers[keyspace] == t {
			delete(s.trackers, keyspace)
		}
	default:
	}
}
