package placement

import (
	"errors"
	"fmt"
	"time"

	fsm "github.com/meshkv/meshkv/consensus/machine"
)

// Errors of NextFloor. Match with errors.Is.
var (
	// ErrClock means that the wall clock is too far off to derive a starting value for
	// revisions (a Floor) from it.
	ErrClock = errors.New("implausible clock")
	// ErrFloor means that the starting value for revisions (a Floor) would exceed
	// MaxOperatorFloor or machine.MaxFloor.
	ErrFloor = errors.New("floor is too high")
)

// A Floor marks the start of an epoch: the keyspace's revisions, fencing tokens and lease IDs
// continue above Value.
//
// A restored or recovered keyspace cannot know what was issued in the part of its history that it
// lost. Floors are therefore derived from wall time, as microseconds since 1970. No keyspace
// sustains a million commands per second, so its counters never overtake the clock, and any later
// floor is above them, in whichever cluster it is computed. The clock reaches 2^53 in 2255.
type Floor struct {
	Value uint64 `json:"value"`
	Time  int64  `json:"time"` // when the counters were at Value, in Unix microseconds; 0 unless a restore or recovery has set the floor
}

// Retired returns the fencing token up to which locks are not renewed, or 0. Locks survive a restore or
// recovery. Any other floor has locks below it only if it was raised above that of another placement table,
// and a fenced resource may then reject their holders.
func (f Floor) Retired() uint64 {
	if f.Time != 0 {
		return 0
	}
	return f.Value
}

// NextFloor uses the time in microseconds as a starting value for revisions, and
// rejects a clock outside these years. Until lastYear, the value is below
// machine.MaxFloor. From firstYear on, it is above the revisions of a keyspace that
// never had such a starting value, even after 500 recoveries or re-creations.
const firstYear, lastYear = 1990, 2200

// minFloorStep is the minimum increase from one starting value for revisions (Floor) to
// the next. It keeps two values apart even if they are computed within the same second.
const minFloorStep = 1_000_000

// MaxOperatorFloor is the highest starting value for revisions (Floor) that an operator
// may set. Each later recovery raises the floor by the elapsed time in microseconds,
// and fails once the floor would exceed machine.MaxFloor. From this limit, that takes
// 23 years.
const MaxOperatorFloor = 8_000_000_000_000_000

// maxBackwardStep is one year in microseconds. If the clock was set back, NextFloor
// raises the starting value for revisions by the size of the jump, but at most by this
// amount. Without the limit, correcting a clock that was a century ahead could exhaust
// the range of revisions.
const maxBackwardStep = 365 * 24 * 3600 * 1_000_000

// NextFloor returns the value above which revisions, fencing tokens and lease IDs
// continue after a restore or recovery at the time now. The result is the largest of:
//
//   - the current time in microseconds;
//   - the operator's lower bound, atLeast;
//   - each earlier floor plus the microseconds since it was set. This matters if an
//     operator or a wrong clock has moved the counters ahead of wall time.
//
// If the clock is implausible, NextFloor fails with ErrClock unless atLeast is set.
func NextFloor(now time.Time, atLeast uint64, earlier ...Floor) (Floor, error) {
	if atLeast > MaxOperatorFloor {
		return Floor{}, fmt.Errorf("%w: the requested starting value for revisions, %d, exceeds the limit of %d", ErrFloor, atLeast, uint64(MaxOperatorFloor))
	}
	next := Floor{Value: atLeast}
	plausible := now.Year() >= firstYear && now.Year() <= lastYear
	switch {
	case plausible:
		next.Time = now.UnixMicro()
		next.Value = max(next.Value, uint64(next.Time))
	case atLeast == 0:
		return Floor{}, fmt.Errorf("%w: this server's clock reads %s, and new revision numbers are derived from it. Correct the clock, or set a floor (a starting value) above every revision and fencing token issued so far",
			ErrClock, now.UTC().Format(time.RFC3339))
	}
	for _, f := range earlier {
		if f.Value == 0 {
			continue
		}
		step := int64(minFloorStep)
		if plausible && f.Time > 0 {
			// If the clock was set back, the elapsed time is unknown, so use the size
			// of the backward jump instead.
			step = max(step, next.Time-f.Time, min(f.Time-next.Time, maxBackwardStep))
		}
		next.Value = max(next.Value, min(f.Value, fsm.MaxFloor)+uint64(step))
	}
	if next.Value > fsm.MaxFloor {
		return Floor{}, fmt.Errorf("%w: the computed starting value for revisions, %d, exceeds the limit of %d", ErrFloor, next.Value, uint64(fsm.MaxFloor))
	}
	return next, nil
}

// CurrentFloor returns the value above which the keyspace's revisions continue. It is
// the higher of the keyspace's own Floor and that of the Raft group that it shares.
func (k *Keyspace) CurrentFloor() Floor {
	if k.LogFloor.Value > k.Floor.Value {
		return k.LogFloor
	}
	return k.Floor
}

// Reset returns the entry for restarting k's Raft group with an empty log, with the
// given server as its only voter. Reset is the last resort for a group that has no
// surviving replica.
func Reset(k Keyspace, server Replica) Keyspace {
	k = Recover(k, server)
	k.Started = false
	return k
}
