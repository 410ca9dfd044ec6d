package machine

import "fmt"

// The levels, or feature versions, that Raise can set for a keyspace. Level 0 has the
// features of meshkv 0.1, and the Advance command sets level 2.
const (
	// MaxLevel is the highest level that meshkv 0.2 supports.
	MaxLevel = 1
	// ProgramLevel is the highest level that meshkv 0.4 supports.
	ProgramLevel = 3
	// FenceLevel is the highest level of this version.
	FenceLevel = 4
)

// A LevelError means that a command was not proposed, because the keyspace has not reached
// the given level. It matches ErrLevel.
type LevelError struct{ Level uint64 }

func (e *LevelError) Error() string { return fmt.Sprintf("%v (feature level %d)", ErrLevel, e.Level) }

// Unwrap returns ErrLevel.
func (e *LevelError) Unwrap() error { return ErrLevel }

// Raise raises the keyspace's level, the replicated version number that determines
// which commands it accepts. It never lowers the level.
//
//   - Level 1 allows values of up to MaxValue bytes, and Txn.ComparesFirst.
//   - ProgramLevel adds the keyspace's clock (see Time), TTLs of keys, Run, Order, keys of
//     up to MaxLongKey bytes, and leases with options or of up to MaxLongTTL. Generated
//     lease IDs continue from the proposer's wall time in microseconds, so they do not
//     repeat those of a cluster that was wiped.
//   - FenceLevel lets a key protect a prefix from writes, which then fail with ErrFenced.
//     It also adds Erase.
//
// A replica that does not support the level halts at the Raise. Otherwise it would
// reject later commands that the other replicas apply, and diverge. Raise is therefore
// proposed only when every cluster member supports the level and a command needs it.
type Raise struct {
	Level uint64
}

func (*Raise) kind() kind { return kindRaise }

func (rs *Raise) code(c *coder) {
	if c.fields(1, &rs.Level); rs.Level > MaxLevel && rs.Level != ProgramLevel && rs.Level != FenceLevel {
		c.fail(ErrUnknownCommand)
	}
}

func (rs *Raise) apply(m *Machine, _ *Result) {
	if rs.Level >= ProgramLevel && m.level < ProgramLevel {
		// The cap keeps an absurd clock from using up the floors that restores need.
		m.leaseOffset = max(m.nextLeaseID(), min(uint64(m.wall)*1000, MaxFloor/2)) - m.applied
	}
	m.level = max(m.level, rs.Level)
}

// Size limits in bytes for keyspaces at feature level 0, which are compatible with
// meshkv 0.1. The values of locks and elections are limited to level0MaxValue at every
// level.
const (
	level0MaxValue    = 1 << 20
	level0MaxCommand  = level0MaxValue + 16<<10
	level0MaxRecorded = 16 << 20
)

// maxRecorded returns the limit on the total size of the results retained for
// deduplication. Levels that allow larger values have a higher limit.
func (s *state) maxRecorded() uint64 {
	if s.level == 0 {
		return level0MaxRecorded
	}
	return MaxRecorded
}

// requireLevel records that the command can only be applied to a keyspace with at least
// the given feature level.
func (c *coder) requireLevel(level uint64) { c.level = max(c.level, level) }

// value encodes or decodes a key's value in a command. Values above 1 MiB require
// feature level 1.
func (c *coder) value(p *[]byte) {
	if c.bin(p, MaxValue); len(*p) > level0MaxValue {
		c.requireLevel(1)
	}
}

// bound encodes or decodes a key or the bound of a span, which may be empty. More than
// MaxKey bytes require ProgramLevel.
func (c *coder) bound(p *string) {
	if c.str(p, MaxLongKey); len(*p) > MaxKey {
		c.requireLevel(ProgramLevel)
	}
}

// key is like bound, but rejects the empty key.
func (c *coder) key(p *string) {
	c.bound(p)
	c.check(*p != "")
}

// checkLeaseTime validates a lease's TTL or remaining time. More than MaxTTL requires
// ProgramLevel.
func (c *coder) checkLeaseTime(ms uint64) {
	if c.check(ms <= MaxLongTTL); ms > MaxTTL {
		c.requireLevel(ProgramLevel)
	}
}
