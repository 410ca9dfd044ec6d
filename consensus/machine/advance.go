package machine

// MaxFloor is the highest value that Advance accepts as its Floor. It leaves room for
// 2^48 more revisions below 2^53, the largest integer that JavaScript and other
// float64-based JSON decoders represent exactly.
const MaxFloor = 1<<53 - 1<<48

// floorLevel is the feature level (format version) of a keyspace whose revisions were
// moved forward by an Advance command, after a restore or recovery. Only Advance sets
// this level; the Raise command cannot.
const floorLevel = 2

// Advance starts a new epoch after a restore or a recovery: all later revisions, fencing tokens
// and generated lease IDs are above Floor. It discards the history, so a watch from an earlier
// revision gets ErrCompacted. Keys, leases, locks and pools are unchanged.
//
// Advance does nothing if the keyspace has already reached Floor, so it is safe to repeat.
// Replicas of version 0.2 and earlier stop when they encounter it.
type Advance struct {
	Floor uint64
}

func (*Advance) kind() kind { return kindAdvance }

func (a *Advance) code(c *coder) {
	c.fields(1, &a.Floor)
	c.check(a.Floor <= MaxFloor)
}

func (a *Advance) apply(m *Machine, res *Result) {
	if a.Floor <= m.floor {
		return
	}
	m.token = max(m.token, Token(a.Floor))
	next := m.nextLeaseID()
	if m.level >= ProgramLevel && next > a.Floor {
		// Raise started the lease IDs from a clock that was ahead. Skip the IDs that the
		// lost commands may have used.
		next += RevisionsPerEpoch
	}
	m.leaseOffset = max(next, uint64(m.token)) - m.applied
	m.level, m.floor = max(m.level, floorLevel), a.Floor
	m.revision = max(m.revision, Revision(a.Floor)) + 1
	(&Compact{Revision: m.revision}).apply(m, res)
}

// nextLeaseID returns the lease ID that the current command would generate. The ID is
// the command's index plus an offset. The offset keeps it above all IDs from before the
// last recovery or restore.
func (s *state) nextLeaseID() uint64 {
	if s.level >= floorLevel {
		return s.applied + s.leaseOffset
	}
	return s.applied + uint64(s.revision)/RevisionsPerEpoch*leasesPerEpoch
}

// Floor returns the Floor of the last Advance command, above which revisions, fencing
// tokens and lease IDs continue. It returns 0 if there was no Advance.
func (s *state) Floor() uint64 { return s.floor }

// HighWater returns an upper bound of the revisions, fencing tokens and generated lease IDs that
// the keyspace has issued.
func (s *state) HighWater() uint64 {
	return max(uint64(s.revision), uint64(s.token), s.nextLeaseID())
}
