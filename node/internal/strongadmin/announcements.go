package strongadmin

import (
	"context"
	"sync"

	"github.com/meshkv/meshkv/consensus/placement"
)

// announcements lets concurrent calls share the announcement of a keyspace. Every agent of a new
// fleet may create the keyspace of its endpoint, and every node acknowledges each announcement.
type announcements struct {
	running sync.Map // announcementKey to *announcement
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
		v, shared := a.running.LoadOrStore(key, own)
		if !shared {
			announce()
			own.abandoned = ctx.Err() != nil
			a.running.Delete(key)
			close(own.done)
			return
		}
		select {
		case <-v.(*announcement).done:
			if !v.(*announcement).abandoned {
				return
			}
		case <-ctx.Done():
		}
	}
}
