package gossip

import (
	"time"

	"github.com/meshkv/meshkv/crdt"
)

const (
	// beaconEvery is the minimum interval between two beacons (heartbeats for measuring
	// replication lag) from one writer. A writer sends beacons for the duration
	// beaconFor after its last write, so an idle keyspace sends none.
	beaconEvery = int64(5 * time.Second)
	beaconFor   = int64(time.Minute)
	// beaconSpacing, multiplied by the number of recently active writers, is a lower
	// bound on each writer's beacon interval. All writers together thus send at most
	// two beacons per second, however many there are.
	beaconSpacing = int64(500 * time.Millisecond)
	// maxBeacons limits the beacons queued on one link. Further beacons are dropped and
	// counted, which is harmless because they are periodic.
	maxBeacons = 256
)

// A beacon is a heartbeat that carries the wall clock of a writer (its origin).
// Receivers use beacons to measure replication lag when the origin rarely writes.
//
// A beacon follows the origin's broadcast tree like an op. As with an op, a link that
// delivers a duplicate is pruned from the tree. Unlike an op, a lost beacon is never
// sent again, because its absence shows the lag just as well. A sparse topology measures
// the lag only by its ops, because the beacons would cost each node twelve frames per write.
//
// In a mirror (a read-only replica of a strong keyspace), the beacon also carries the
// origin's [Position].
type beacon struct {
	origin   crdt.Inc
	at       crdt.HLC
	position Position // zero unless the keyspace is a mirror
}

func appendBeacon(e *crdt.Encoder, b beacon) {
	fields := []uint64{kindBeacon, uint64(b.origin), uint64(b.at), b.position.Seq, b.position.Revision}
	if b.position == (Position{}) {
		fields = fields[:3]
	}
	appendUints(e, fields...)
}

// decodeBeacon decodes a beacon. The counter *more holds the number of optional
// elements left in the message, and decodeBeacon subtracts the number that it reads.
func decodeBeacon(d *crdt.Decoder, more *int) (b beacon, err error) {
	var origin, at uint64
	if err = decodeUints(d, &origin, &at); err != nil {
		return b, err
	}
	b = beacon{origin: crdt.Inc(origin), at: crdt.HLC(at)}
	if *more < positionFields {
		return b, nil
	}
	*more -= positionFields
	b.position.At = b.at
	return b, decodeUints(d, &b.position.Seq, &b.position.Revision)
}

// tickBeacon sends this replica's beacon, a heartbeat for measuring replication lag, if
// one is due.
func (r *Replicator) tickBeacon() {
	r.lags.tick(r.nowNs)
	if r.cfg.NoBeacons || r.issuedAt == 0 || r.nowNs-r.issuedAt >= beaconFor {
		r.beaconAt = 0
		return
	}
	every := max(beaconEvery, int64(len(r.lags.origins))*beaconSpacing)
	if r.beaconAt == 0 {
		// The write itself gives peers a current lag sample, so the first beacon can
		// wait. The jitter keeps nodes that started writing together from sending their
		// beacons in lockstep.
		r.beaconAt = r.issuedAt + every/2 + r.cfg.Rand.Int64N(every)
	}
	if r.nowNs < r.beaconAt {
		return
	}
	r.beaconAt = r.nowNs + every
	b := beacon{origin: r.replica.Inc(), at: crdt.HLCAt(r.wallNs / int64(time.Millisecond))}
	for _, l := range r.sortedLinks {
		if l.role != RoleQuiet && l.role != RoleTree {
			r.sendBeacon(l, b)
		}
	}
}

// handleBeacon records the replication lag that a received beacon shows, and forwards
// the beacon. The argument from is the link on which the beacon arrived.
func (r *Replicator) handleBeacon(from *link, b beacon) {
	r.stats.BeaconsReceived++
	if b.origin == r.replica.Inc() {
		return
	}
	if r.mirror.origin != 0 {
		if b.origin != r.mirror.origin {
			r.stats.DropForeign++
			return
		}
		r.handlePosition(from, b)
		return
	}
	// Beacons are disabled for this keyspace, but peers that run the first meshkv
	// release send them anyway. Ignore them.
	if r.cfg.NoBeacons {
		return
	}
	ms := r.wallNs/int64(time.Millisecond) - b.at.WallMs()
	o := r.lags.origin(b.origin)
	switch {
	case o == nil, -ms > r.cfg.Limits.MaxClockDrift.Milliseconds():
		r.stats.DropBeacon++
		return
	case b.at <= o.beacon: // duplicate that took another path
		r.noteDuplicate(from, r.tree.touch(b.origin))
		return
	}
	r.noteDelivered(from, r.tree.touch(b.origin))
	o.beacon = b.at
	r.lags.record(o, ms, r.nowNs)
	for _, l := range r.sortedLinks {
		if l != from && l.role != RoleTree && r.forwardsTo(from, l, b.origin) {
			r.sendBeacon(l, b)
		}
	}
}

func (r *Replicator) sendBeacon(l *link, b beacon) {
	for i := range l.beacons {
		if l.beacons[i].origin == b.origin {
			l.beacons[i] = b
			return
		}
	}
	if len(l.beacons) >= maxBeacons {
		r.stats.DropBeacon++
		return
	}
	l.beacons = append(l.beacons, b)
	r.wake(l)
}

// forwardsTo reports whether a message written by origin is forwarded on l. The
// argument from is the link on which the message arrived.
func (r *Replicator) forwardsTo(from, l *link, origin crdt.Inc) bool {
	if o := r.tree.origins[origin]; o != nil {
		return r.eager(from, l, o)
	}
	return forwardsByDefault(from, l)
}
