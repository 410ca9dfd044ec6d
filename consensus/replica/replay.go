package replica

import (
	"context"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
)

// ReplayedView returns the state that this replica had before it was restarted, if no leader
// has brought it back to that state yet. Otherwise it returns nil. See group.Group.Replay.
func (r *Replica) ReplayedView(ctx context.Context) (*machine.View, error) {
	s, err := r.replayedState(ctx)
	if s == nil {
		return nil, err
	}
	return s.view(), nil
}

// LocalView returns the state for a stale read. Unlike View, it does not fall back to the
// last snapshot when the replica restarts.
func (r *Replica) LocalView(ctx context.Context) (*machine.View, error) {
	view, err := r.ReplayedView(ctx)
	if view == nil && err == nil {
		view = r.View()
	}
	return view, err
}

// replayedState returns the state behind ReplayedView, or nil.
func (r *Replica) replayedState(ctx context.Context) (*state, error) {
	fsm, err := r.group.Replay(ctx, func() group.FSM {
		if r.shared != nil {
			return newSharedFSM(r.shared.cfg.Epoch)
		}
		return newState(r.cfg.Epoch)
	})
	switch fsm := fsm.(type) {
	case *state:
		return fsm, nil
	case *sharedFSM:
		return fsm.stateOf(r.to.id), nil
	}
	return nil, err
}
