package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/meshkv/meshkv/consensus/group"
	"github.com/meshkv/meshkv/consensus/machine"
)

// Erase removes the past values of key, or of all keys if key is empty, from the state of every
// replica. For that it compacts the history up to the key's last change, and raises the keyspace to
// machine.FenceLevel, which all replicas must support. The Raft logs and snapshots keep the values
// until each replica calls group.Group.Purge.
//
// Erase returns the state that it started from, and the oldest revision that remains.
func (r *Replica) Erase(ctx context.Context, key string) (before *machine.View, compacted machine.Revision, err error) {
	if before, err = r.Read(ctx); err != nil {
		return nil, 0, err
	}
	do := func(body machine.Body) (Done, error) {
		d, err := r.Do(ctx, body, machine.Request{})
		if errors.Is(d.Err, machine.ErrCompacted) { // the leader's compactor was faster
			return d, err
		}
		return d, cmp.Or(err, d.Err)
	}
	if before.Status().Level < machine.FenceLevel {
		if _, err := do(&machine.Raise{Level: machine.FenceLevel}); err != nil {
			return nil, 0, err
		}
	}
	target := before.ErasureTarget(key)
	_, err = do(&machine.Erase{Key: key, Revision: target})
	for at := before.Status().Compacted; at < target && err == nil; {
		at = min(target, at+compactStep)
		_, err = do(&machine.Compact{Revision: at})
	}
	return before, target, err
}

// ReadStored returns the state of a stopped replica that has its own Raft group; see
// group.ReadStored. The revisions after committed may be those of a deposed leader. It ignores c.FSM.
func ReadStored(ctx context.Context, c group.Config, epoch uint64) (_ *machine.View, committed machine.Revision, err error) {
	s := newState(epoch)
	c.FSM = s
	if err := group.ReadStored(ctx, c, func() { committed = s.view().Status().Revision }); err != nil {
		return nil, 0, err
	}
	return s.view(), committed, nil
}
