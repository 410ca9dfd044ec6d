package host

import (
	"context"

	"github.com/meshkv/meshkv/consensus/placement"
	"github.com/meshkv/meshkv/consensus/replica"
)

// DeadServerTimeout limits a call to a server that gossip reports as failed.
const DeadServerTimeout = deadServerTimeout

// AwaitReplica waits until this server has a replica of a keyspace.
func (h *Host) AwaitReplica(ctx context.Context, name string) (r *replica.Replica, err error) {
	err = h.await(ctx, func() bool {
		e, ok := h.entries[name]
		if run := h.serving[e.Keyspace.Group()]; ok && run != nil {
			r = run
		}
		return r != nil
	})
	return r, err
}

// WithoutDamaged plans the removal of the damaged replica id of group from k, and reports
// whether the resulting change removes it.
func WithoutDamaged(k placement.Keyspace, group, id string) (removing bool, err error) {
	d := damagedReplica{ID: id, Group: group}
	k, err = d.planRemoval(k)
	return err == nil && d.isBeingRemoved(&k), err
}

// Observe asks the leader of a keyspace for the state of its members.
func (h *Host) Observe(ctx context.Context, name string) (placement.Observation, error) {
	e, _ := h.Entry(name)
	return h.fetchObservation(ctx, e)
}
