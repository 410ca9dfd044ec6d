package strong

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// reservedLabel is the label of the blocks that occupyReservedBlocks allocates.
const reservedLabel = "reserved: " + whyReserved

// poolLocks lets one call at a time occupy or free the reserved blocks of a pool. Otherwise each concurrent
// call would commit a command for each block.
type poolLocks struct {
	mu   sync.Mutex               // protects held
	held map[string]chan struct{} // by pool; the holder closes the channel
}

func (l *poolLocks) lock(ctx context.Context, pool string) (unlock func(), err error) {
	for {
		released, acquired := l.tryLock(pool)
		if acquired {
			return func() {
				l.mu.Lock()
				defer l.mu.Unlock()
				delete(l.held, pool)
				close(released)
			}, nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return nil, callError(ctx, ctx.Err())
		}
	}
}

// tryLock returns the channel of the pool's holder, and whether that is the caller.
func (l *poolLocks) tryLock(pool string) (released chan struct{}, acquired bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if other := l.held[pool]; other != nil {
		return other, false
	}
	if l.held == nil {
		l.held = make(map[string]chan struct{})
	}
	l.held[pool] = make(chan struct{})
	return l.held[pool], true
}

// occupyReservedBlocks allocates the reserved blocks of a pool to sessions that no client renews. The
// allocator then avoids them like any other block, until their reservations end.
func (s *Space) occupyReservedBlocks(ctx context.Context, name string) error {
	if s.reserved == nil || len(s.reserved.Blocks(name)) == 0 {
		return nil
	}
	unlock, err := s.pools.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	view, err := s.view(ctx, false)
	if err != nil {
		return err
	}
	pool := view.Pool(name)
	sessions := make(map[time.Duration]machine.LeaseID)
	for _, b := range s.reserved.Blocks(name) { // they may have been released meanwhile
		if pool == nil || b.First > pool.Last || b.First+b.Size-1 < pool.First {
			continue
		}
		first, last := max(b.First, pool.First), min(b.First+b.Size-1, pool.Last)
		occupied := false
		view.Allocations(name, first, func(a *machine.Allocation) bool {
			occupied = a.First <= last
			return false
		})
		if occupied {
			continue
		}
		ttl := roundUp(b.Remaining)
		if sessions[ttl] == 0 {
			if sessions[ttl], err = s.grant(ctx, &client.StrongCall{TTL: ttl.Milliseconds()}, machine.Request{}); err != nil {
				return err
			}
		}
		block := &machine.Allocate{Pool: name, Exact: true, At: first, Size: last - first + 1, Session: sessions[ttl], Label: reservedLabel}
		_, err := s.do(ctx, block, machine.Request{})
		// Another server may have been faster, and the session may have outlasted the reservation.
		if err != nil && !errors.Is(err, client.ErrPoolExhausted) && !errors.Is(err, client.ErrSessionLost) {
			return err
		}
	}
	return nil
}

// freeReservedBlocks reverses occupyReservedBlocks.
func (s *Space) freeReservedBlocks(ctx context.Context, name string) error {
	unlock, err := s.pools.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	view, err := s.view(ctx, false)
	if err != nil {
		return err
	}
	view.Allocations(name, 0, func(a *machine.Allocation) bool {
		if a.Label == reservedLabel {
			_, err = s.do(ctx, &machine.Free{Pool: name, First: a.First, Token: a.Token}, machine.Request{})
		}
		return err == nil
	})
	return err
}

// hasReservedBlocks reports whether freeReservedBlocks has anything to free.
func hasReservedBlocks(view *machine.View, name string) (found bool) {
	view.Allocations(name, 0, func(a *machine.Allocation) bool {
		found = a.Label == reservedLabel
		return !found
	})
	return found
}
