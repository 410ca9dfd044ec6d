package swim

import (
	"context"
	"math/rand/v2"
)

const joinQueue = 64

// String returns the address in the form that memberlist's Join takes.
func (a Address) String() string {
	if a.Name == "" {
		return a.Addr
	}
	return a.Name + "/" + a.Addr
}

// Join queues a push/pull (an exchange of member lists) with a node. If the queue is full,
// the request is dropped, and the caller must repeat it.
func (a *Agent) Join(with Address) {
	select {
	case a.joins <- with:
	default:
		a.Count.JoinsDropped.Add(1)
	}
}

// joinLoop runs the queued push/pulls one at a time.
//
// Until the first push/pull succeeds, the loop joins through serf, because serf
// broadcasts a join intent that overrides any earlier leave of this node. Later joins
// use memberlist directly and involve only the two nodes.
func (a *Agent) joinLoop(ctx context.Context, s *instance) {
	announced := false
	for {
		select {
		case <-ctx.Done():
			return
		case with := <-a.joins:
			for range a.host.PushPullsNeeded(with) {
				if ctx.Err() != nil {
					return
				}
				a.Count.Joins.Add(1)
				var err error
				if announced {
					_, err = s.memberlist.Join([]string{with.String()})
				} else {
					err = s.join(with.String())
					announced = err == nil
				}
				if err != nil {
					a.cfg.Logger.Debug("cannot exchange member lists with a peer", "addr", with.String(), "err", err)
					break
				}
			}
		}
	}
}

// rejoin tries the members in random order, until one join succeeds.
func (s *instance) rejoin(ctx context.Context, members []Address) {
	for _, i := range rand.Perm(len(members)) {
		if ctx.Err() != nil {
			return
		}
		if _, err := s.memberlist.Join([]string{members[i].String()}); err == nil {
			return
		}
	}
}

// join joins addr through serf. serf serializes joins with a sync.Mutex that it holds
// across network I/O. Concurrent joins wait on s.joinMu instead of on that mutex; package
// iomutex explains why.
func (s *instance) join(addr string) error {
	s.joinMu.Lock()
	defer s.joinMu.Unlock()
	_, err := s.Join([]string{addr}, true)
	return err
}
