package strongadmin

import (
	"context"
	"sync"

	"github.com/meshkv/meshkv/consensus/placement"
)

// announcements lets concurrent calls share the announcement of a keyspace. Every agent of a new
// fleet may create the keyspace of its endpoint, and every node acknowledges each announcement.
type announcements struct {
	mu      sync.Mutex // protects running
	running map[announcementKey]*announcement
}

// An announcementKey includes the generation and the epoch, because an announcement that started
// before a keyspace was created again or recovered does not tell the nodes of that.
type announcementKey struct {
	name       string
	gen, epoch uint64
}

type announcement struct {
	done      chan struct{}
	abandoned bool // its caller gave up; set before done is closed
}

// share returns once this or a concurrent call has run announce for ks, or ctx is done. The
// function announce must return when ctx is done.
func (a *announcements) share(ctx context.Context, ks placement.Keyspace, announce func()) {
	key, own := announcementKey{ks.Name, ks.Gen, ks.Epoch}, &announcement{done: make(chan struct{})}
	for ctx.Err() == nil {
		current := a.claim(key, own)
		if current == own {
			announce()
			own.abandoned = ctx.Err() != nil
			a.release(key)
			close(own.done)
			return
		}
		select {
		case <-current.done:
			if !current.abandoned {
				return
			}
		case <-ctx.Done():
		}
	}
}

// claim returns the running announcement for key, which becomes own if there is none.
func (a *announcements) claim(key announcementKey, own *announcement) *announcement {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.running == nil {
		a.running = make(map[announcementKey]*announcement)
	}
	if a.running[key] == nil {
		a.running[key] = own
	}
	return a.running[key]
}

func (a *announcements) release(key announcementKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.running, key)
}
