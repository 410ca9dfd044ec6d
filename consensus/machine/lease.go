package machine

import "slices"

// A Lease is a TTL to which keys, lock requests and allocations can be bound. They are
// released when the lease ends. Clients know a lease as a lease session. Only the
// leader knows the remaining time: it receives the keep-alives, and proposes Expire and
// Checkpoint. A Lease must not be modified.
type Lease struct {
	ID  LeaseID
	TTL uint64 // milliseconds, MinTTL to MaxLongTTL
	// Left is the remaining time from the last Checkpoint, in milliseconds, at most
	// TTL. A new leader gives the lease this much time. 0 means the full TTL.
	Left uint64
	// Owner is the client that the lease was granted to, or empty if it belongs to the
	// cluster itself.
	Owner   string
	Options LeaseOptions
}

// LeaseOptions say what happens to the keys of a lease when it ends, whether it expires or
// is revoked. Any value but zero requires ProgramLevel.
type LeaseOptions struct {
	// Release detaches the keys instead of deleting them.
	Release bool
	// LockDelay keeps programs from acquiring the keys for this many milliseconds, up to
	// MaxTTL.
	LockDelay uint64
	// Info describes the lease, and has no effect.
	Info string
}

func (o *LeaseOptions) code(c *coder) {
	c.requireLevel(ProgramLevel)
	c.uint(&o.LockDelay)
	c.bool(&o.Release)
	c.str(&o.Info, MaxLeaseInfo)
	c.check(o.LockDelay <= MaxTTL && *o != LeaseOptions{})
}

func (l *Lease) cost() uint64 { return leaseCost + uint64(len(l.Options.Info)) }

// An attachment binds a live key to a lease.
type attachment struct {
	lease LeaseID
	key   string
}

func (a attachment) less(b attachment) bool {
	return a.lease < b.lease || a.lease == b.lease && a.key < b.key
}

// Lease returns the lease with the given ID, or nil.
func (s *state) Lease(id LeaseID) *Lease {
	l, _ := s.leases.Get(&Lease{ID: id})
	return l
}

// Leases calls yield for each lease in ID order, until yield returns false.
func (s *state) Leases(yield func(*Lease) bool) { s.leases.Scan(yield) }

// Attached returns the keys that are bound to a lease, in sorted order.
func (s *state) Attached(id LeaseID) (keys []string) {
	s.attached.Ascend(attachment{lease: id}, func(a attachment) bool {
		if a.lease == id {
			keys = append(keys, a.key)
		}
		return a.lease == id
	})
	return keys
}

// Grant creates a lease. It fails with ErrLeaseExists or ErrNoSpace.
type Grant struct {
	// ID is the new lease's ID. If it is 0, an unused ID is generated from the
	// command's index and the epoch.
	ID LeaseID
	// TTL is in milliseconds, MinTTL to MaxLongTTL.
	TTL     uint64
	Options LeaseOptions
}

func (*Grant) kind() kind { return kindGrant }

func (g *Grant) code(c *coder) {
	extended := c.extensible(2, 3, g.Options != LeaseOptions{})
	if c.uint((*uint64)(&g.ID), &g.TTL); extended {
		g.Options.code(c)
	}
	c.check(g.ID <= maxLeaseID && g.TTL >= MinTTL)
	c.checkLeaseTime(g.TTL)
}

// leasesPerEpoch is the number of generated lease IDs reserved for each epoch (see
// RevisionsPerEpoch). It exceeds the number of commands that an epoch can apply.
const leasesPerEpoch = 1 << 40

// maxLeaseID keeps lease IDs within a positive int64, which etcd clients require.
const maxLeaseID = 1<<63 - 1

func (g *Grant) apply(m *Machine, res *Result) {
	id := g.ID
	if id == 0 {
		for id = LeaseID(m.nextLeaseID() & maxLeaseID); id == 0 || m.Lease(id) != nil; id = (id + 1) & maxLeaseID {
			continue // skip IDs that are in use
		}
	}
	switch l := (&Lease{ID: id, TTL: g.TTL, Options: g.Options}); {
	case m.Lease(id) != nil:
		res.Err = ErrLeaseExists
	case !m.fits(l.cost()):
		res.Err = ErrNoSpace
	default:
		if m.caller != nil {
			l.Owner = m.caller.Client
		}
		m.leases.Set(l)
		m.bytes += l.cost()
		res.Lease = id
	}
}

// Revoke ends a lease at a client's request. It deletes the lease's keys in one
// revision, and frees its allocations. Its locks are released at once, even if they
// have a lock delay, and its queued lock requests are dropped. It fails with
// ErrLeaseNotFound or ErrLeaseOwner.
type Revoke struct {
	ID LeaseID
}

func (*Revoke) kind() kind       { return kindRevoke }
func (rv *Revoke) code(c *coder) { c.fields(1, (*uint64)(&rv.ID)) }

func (rv *Revoke) apply(m *Machine, res *Result) {
	if res.Err = m.checkLease(rv.ID); res.Err != nil {
		return
	}
	m.endLeases([]LeaseID{rv.ID}, false, res)
}

// Expire ends 1 to MaxExpired leases that were not renewed within their TTL, all in one
// revision. It works like Revoke, except that a lock with a delay is not granted again
// until EndDelay. Leases that have already ended are ignored.
type Expire struct {
	IDs []LeaseID
}

func (*Expire) kind() kind { return kindExpire }

func (x *Expire) code(c *coder) {
	ids := ensureSlice(&x.IDs, c.array(len(x.IDs), MaxExpired))
	for i := range ids {
		c.uint((*uint64)(&ids[i]))
	}
	c.check(len(ids) > 0)
}

func (x *Expire) apply(m *Machine, res *Result) {
	ids := slices.Clone(x.IDs)
	slices.Sort(ids)
	ids = slices.DeleteFunc(slices.Compact(ids), func(id LeaseID) bool { return m.Lease(id) == nil })
	m.endLeases(ids, true, res)
}

// Checkpoint records the remaining time of 1 to MaxExpired leases. Without it, each new
// leader would reset a lease to its full TTL, even if the client has stopped renewing
// it. Leases that have ended are ignored. If a lease is listed twice, the last value
// wins.
type Checkpoint struct {
	Leases []Left
}

// Left is the remaining time of a lease, in milliseconds. Values above the lease's TTL
// are capped. 0 clears the checkpoint, so that a new leader gives the lease its full
// TTL.
type Left struct {
	ID   LeaseID
	Left uint64
}

func (*Checkpoint) kind() kind { return kindCheckpoint }

func (c *Checkpoint) code(x *coder) {
	leases := ensureSlice(&c.Leases, x.array(len(c.Leases), MaxExpired))
	for i := range leases {
		x.fields(2, (*uint64)(&leases[i].ID), &leases[i].Left)
		x.checkLeaseTime(leases[i].Left)
	}
	x.check(len(leases) > 0)
}

func (c *Checkpoint) apply(m *Machine, _ *Result) {
	for _, set := range c.Leases {
		if l := m.Lease(set.ID); l != nil {
			next := *l
			next.Left = min(set.Left, l.TTL)
			m.leases.Set(&next)
		}
	}
}

// endLeases deletes the given leases, which must exist, and releases everything that is
// bound to them.
func (m *Machine) endLeases(ids []LeaseID, expired bool, res *Result) {
	b := batch{m: m}
	for _, id := range ids {
		l := m.Lease(id)
		for _, key := range m.Attached(id) {
			if e, _ := m.live.Get(key); l.Options.Release {
				detached := *e
				detached.Lease = 0
				b.put(&detached, false)
			} else {
				b.remove(e)
			}
			if l.Options.LockDelay > 0 {
				m.startDelay(key, m.time.Clock+int64(l.Options.LockDelay))
			}
		}
		m.freeOwned(id)
		m.leases.Delete(l)
		m.bytes -= l.cost()
	}
	res.Changes = b.commit()
	m.endClaims(ids, expired, res)
}
