package strong

import (
	"context"
	"errors"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/consensus/machine"
)

// reservedLabel is the label of the blocks that occupyReservedBlocks allocates.
const reservedLabel = "reserved: " + whyReserved

// occupyReservedBlocks allocates the reserved blocks of a pool to sessions that nobody renews. The
// allocator then avoids them like any other block, until their reservations end.
func (s *Space) occupyReservedBlocks(ctx context.Context, name string) error {
	if s.reserved == nil {
		return nil
	}
	blocks := s.reserved.Blocks(name)
	if len(blocks) == 0 {
		return nil
	}
	view, err := s.view(ctx, false)
	if err != nil {
		return err
	}
	pool := view.Pool(name)
	sessions := make(map[time.Duration]machine.LeaseID)
	for _, b := range blocks {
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
		// A concurrent call may have been faster, and the session may have outlasted the reservation.
		if err != nil && !errors.Is(err, client.ErrPoolExhausted) && !errors.Is(err, client.ErrSessionLost) {
			return err
		}
	}
	return nil
}

// freeReservedBlocks reverses occupyReservedBlocks.
func (s *Space) freeReservedBlocks(ctx context.Context, name string) error {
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
