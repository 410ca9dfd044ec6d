package gossip

// sharedTickFactor is the period of the shared tick, in multiples of Limits.IHaveEvery.
const sharedTickFactor = 6

// onSharedTick returns when to send a message on l that is due at the given time, and that
// is not urgent.
//
// In a sparse topology, most links of a node carry only announcements and summaries of a
// write. Those wait for a multiple of the tick's period on the wall clock, so they share one
// frame, and a node wakes up once for the frames of all its links and keyspaces.
func (r *Replicator) onSharedTick(l *link, due int64) int64 {
	if l.role != RoleTree {
		return due
	}
	period := sharedTickFactor * int64(r.cfg.Limits.IHaveEvery)
	wall := due - r.nowNs + r.wallNs
	return due + (period-wall%period)%period
}
