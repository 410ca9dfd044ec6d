package incarnation

import (
	"log/slog"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/pulse"
	"github.com/meshkv/meshkv/keyspace"
	"github.com/meshkv/meshkv/node/holdings"
	"github.com/meshkv/meshkv/node/internal/peers"
)

// A node's incarnation (its writer ID, which contains a timestamp) and its hybrid
// logical clock (HLC) normally never go backwards, even if the wall clock does. The
// exception is a wall clock that was far ahead and has been corrected. Peers reject
// timestamps from the future, so they would refuse the node until real time caught up.
// In that case, both restart from the corrected clock.
//
// Going backwards is safe. Random bits keep incarnations unique, and the HLC only
// breaks ties between concurrent values.

// clockCheckInterval is how often a running node checks whether its wall clock has been set back.
const clockCheckInterval = 8 * pulse.Beat

// StartingHLC returns the value from which the HLC continues after a restart.
func StartingHLC(persisted crdt.HLC, now time.Time, log *slog.Logger) crdt.HLC {
	if !peers.Postdated(persisted.WallMs(), now) {
		return persisted
	}
	log.Warn("the data directory was last used with a clock that was ahead of this machine's current time; new writes get timestamps from the current time",
		"last_used", time.UnixMilli(persisted.WallMs()).UTC(), "now", now.UTC())
	return keyspace.BoundAt(now)
}

// A clockRepair is what a running node must reset after its wall clock was corrected.
type clockRepair int

const (
	repairNothing     clockRepair = iota
	repairHLC                     // reset the hybrid logical clock (HLC) to the current time
	repairIncarnation             // reset the HLC, and also switch to a new incarnation (writer ID)
)

// neededClockRepair returns what must be reset because the wall clock was set back. It
// asks for a reset only if there is evidence that the new time is correct. If the clock
// was set back by mistake, nothing is reset, and the node keeps its links and the order
// of its writes.
func (m *Manager) neededClockRepair() clockRepair {
	now := m.cfg.Now()
	if peers.Postdated(m.cfg.Env.Writing().BirthMs(), now) && m.cfg.Links.Len() == 0 {
		peerIsAhead := slices.ContainsFunc(m.cfg.Directory.View().Monitored, func(peer *peers.Member) bool {
			return !peer.Self && peers.Postdated(peer.Inc.BirthMs(), now)
		})
		if !peerIsAhead && !peers.Postdated(m.next(now).BirthMs(), now) {
			return repairIncarnation
		}
	}
	if peers.Postdated(m.cfg.Env.Clock.Last().WallMs(), now) && m.peersAgreeWithClock() {
		return repairHLC
	}
	return repairNothing
}

// peersAgreeWithClock reports whether the median clock of the linked peers is close to this node's.
func (m *Manager) peersAgreeWithClock() bool {
	offsets := peers.ClockOffsets(m.cfg.Replicas.Get(holdings.Members).Keyspace.Links())
	slices.Sort(offsets)
	return len(offsets) > 0 && offsets[len(offsets)/2].Abs() < time.Minute
}
