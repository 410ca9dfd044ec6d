package machine

// Acquire requests a lock for a session. If the lock is granted at once, the result has
// the fencing token. Otherwise the token is 0 and the claim is queued; a LockEvent of a
// later command reports that it was granted or has failed. Acquire fails with
// ErrLeaseNotFound, ErrLeaseOwner, ErrLocked (only with Try), ErrLockKind,
// ErrTooManyWaiters or ErrNoSpace.
//
// An election is an exclusive lock with a value. A candidate campaigns by acquiring the
// lock and resigns by releasing it, and the fencing token serves as its term.
type Acquire struct {
	Name  string
	Claim ClaimID
	Mode  Mode
	// Places is the number of permits of a semaphore: at least 1 if Mode is Place, and
	// otherwise 0.
	Places uint64
	// Try makes the command fail with ErrLocked instead of queuing the claim.
	Try bool
	// Delay is the lock delay: how long the lock stays unavailable after the holder's
	// session expires, in milliseconds up to MaxTTL. Resources that check fencing
	// tokens do not need it.
	Delay uint64
	// Value is stored with the claim for other clients to read, such as the address of
	// an elected leader.
	Value []byte
}

func (*Acquire) kind() kind { return kindAcquire }

func (a *Acquire) code(c *coder) {
	c.fields(8, (*uint64)(&a.Claim.Session), &a.Claim.Request, (*uint64)(&a.Mode), &a.Places, &a.Delay)
	c.bool(&a.Try)
	c.name(&a.Name)
	c.bin(&a.Value, level0MaxValue)
	c.check(a.Mode.valid(a.Places) && a.Delay <= MaxTTL)
}

func (a *Acquire) apply(m *Machine, res *Result) {
	if res.Err = m.checkLease(a.Claim.Session); res.Err != nil {
		return
	}
	if c := m.claimOf(a.Name, a.Claim); c != nil {
		if c.mode != a.Mode || c.places != a.Places {
			res.Err = ErrLockKind
			return
		}
		res.Token = c.token
		return
	}
	c := &claim{
		name: a.Name, id: a.Claim, mode: a.Mode, places: a.Places, delay: a.Delay, value: a.Value, order: m.applied,
	}
	if l := m.lockOf(a.Name); l != nil {
		switch {
		case l.places != a.Places:
			res.Err = ErrLockKind
		case a.Try && (l.queued > 0 || !l.admits(a.Mode)):
			res.Err = ErrLocked
		case l.queued >= MaxWaiters:
			res.Err = ErrTooManyWaiters
		}
	}
	if res.Err == nil && !m.fits(c.cost()) {
		res.Err = ErrNoSpace
	}
	if res.Err != nil {
		return
	}
	m.enqueue(c)
	m.grantWaiters(a.Name, res)
	res.Token = m.claimOf(a.Name, a.Claim).token
}

// Release releases the lock that is held with Token, and grants it to the next waiters.
// It fails with ErrNotHeld or ErrLeaseOwner.
type Release struct {
	Name  string
	Token Token
}

func (*Release) kind() kind { return kindRelease }

func (rl *Release) code(c *coder) {
	c.fields(2, (*uint64)(&rl.Token))
	c.name(&rl.Name)
}

func (rl *Release) apply(m *Machine, res *Result) {
	c := m.holder(rl.Name, rl.Token)
	if c == nil {
		res.Err = ErrNotHeld
		return
	}
	if res.Err = m.checkOwner(c.id.Session); res.Err != nil {
		return
	}
	m.release(c, res)
}

func (m *Machine) release(c *claim, res *Result) {
	m.drop(c)
	kind := Lost
	if c.token == 0 {
		kind = Failed
	}
	res.Locks = append(res.Locks, c.event(kind))
	m.grantWaiters(c.name, res)
}

// Abort withdraws a lock request (a claim). If the lock was already granted, Abort
// releases it and the result has its fencing token. A caller that stops waiting needs
// this, because it cannot know whether it got the lock. Abort fails with ErrNotHeld or
// ErrLeaseOwner.
type Abort struct {
	Name  string
	Claim ClaimID
}

func (*Abort) kind() kind { return kindAbort }

func (a *Abort) code(c *coder) {
	c.fields(3, (*uint64)(&a.Claim.Session), &a.Claim.Request)
	c.name(&a.Name)
}

func (a *Abort) apply(m *Machine, res *Result) {
	c := m.claimOf(a.Name, a.Claim)
	if c == nil {
		res.Err = ErrNotHeld
		return
	}
	if res.Err = m.checkOwner(a.Claim.Session); res.Err != nil {
		return
	}
	res.Token = c.token
	m.release(c, res)
}

// EndDelay ends a lock delay, the time for which a lock stays unavailable after its
// holder's session expired. It grants the lock to the next waiters, and fails with
// ErrNotHeld.
type EndDelay struct {
	Name  string
	Token Token // the expired holder's fencing token, from the Delayed event
}

func (*EndDelay) kind() kind { return kindEndDelay }

func (e *EndDelay) code(c *coder) {
	c.fields(2, (*uint64)(&e.Token))
	c.name(&e.Name)
}

func (e *EndDelay) apply(m *Machine, res *Result) {
	c, _ := m.held.Get(&claim{name: e.Name, token: e.Token})
	if c == nil || !c.delayed {
		res.Err = ErrNotHeld
		return
	}
	m.drop(c)
	res.Locks = append(res.Locks, c.event(DelayEnded))
	m.grantWaiters(e.Name, res)
}

// Proclaim changes the value that the holder of a lock publishes, such as an elected
// leader's address. Token must be the holder's fencing token. It fails with ErrNotHeld,
// ErrLeaseOwner or ErrNoSpace.
type Proclaim struct {
	Name  string
	Token Token
	Value []byte
}

func (*Proclaim) kind() kind { return kindProclaim }

func (p *Proclaim) code(c *coder) {
	c.fields(3, (*uint64)(&p.Token))
	c.name(&p.Name)
	c.bin(&p.Value, level0MaxValue)
}

func (p *Proclaim) apply(m *Machine, res *Result) {
	c := m.holder(p.Name, p.Token)
	if c == nil {
		res.Err = ErrNotHeld
		return
	}
	if res.Err = m.checkOwner(c.id.Session); res.Err != nil {
		return
	}
	next := *c
	next.value = p.Value
	if next.cost() > c.cost() && !m.fits(next.cost()-c.cost()) {
		res.Err = ErrNoSpace
		return
	}
	m.held.Set(&next)
	m.claims.Set(&next)
	m.bytes += next.cost() - c.cost()
	res.Locks = append(res.Locks, next.event(Proclaimed))
}

// A Holder describes a granted or queued request for a lock. Token is 0 if the request
// is still queued.
type Holder struct {
	Claim ClaimID
	Token Token
	Mode  Mode
	Value []byte // must not be modified
	// Delay is 0 while the holder's session is alive. After the session has expired, it
	// is the total time for which the lock stays unavailable, in milliseconds. A new
	// leader restarts that time.
	Delay uint64
}

func (c *claim) holder() Holder {
	h := Holder{Claim: c.id, Token: c.token, Mode: c.mode, Value: c.value}
	if c.delayed {
		h.Delay = c.delay
	}
	return h
}

// Holders returns the holders of a lock, in fencing token order. It includes expired
// holders whose lock delay still blocks the lock.
func (v *View) Holders(name string) (all []Holder) {
	v.holders(name, func(c *claim) bool {
		all = append(all, c.holder())
		return true
	})
	return all
}

// Locks returns up to limit names of locks that have holders or waiters, in order,
// starting after the given name.
func (v *View) Locks(after string, limit int) (names []string) {
	v.locks.Ascend(&lock{name: after}, func(l *lock) bool {
		if l.name != after {
			names = append(names, l.name)
		}
		return len(names) < limit
	})
	return names
}

// Waiting returns up to limit requests from the front of a lock's queue.
func (v *View) Waiting(name string, limit int) (all []Holder) {
	v.waiting(name, func(c *claim) bool {
		if len(all) < limit {
			all = append(all, c.holder())
		}
		return len(all) < limit
	})
	return all
}

// Claim returns the current state of a lock request. ok is false if the request no
// longer exists.
func (v *View) Claim(name string, id ClaimID) (h Holder, ok bool) {
	if c := v.claimOf(name, id); c != nil {
		return c.holder(), true
	}
	return Holder{}, false
}

// Delays calls yield for each expired holder whose lock delay still blocks its lock,
// until yield returns false.
func (v *View) Delays(yield func(name string, h Holder) bool) {
	v.held.Scan(func(c *claim) bool { return !c.delayed || yield(c.name, c.holder()) })
}

// Grants calls yield for each granted lock request, with its lock delay in milliseconds. It includes
// expired holders whose lock delay still blocks the lock.
func (v *View) Grants(yield func(name string, session LeaseID, delay uint64)) {
	v.held.Scan(func(c *claim) bool {
		yield(c.name, c.id.Session, c.delay)
		return true
	})
}

// LowestToken returns the lowest fencing token that a lock has now, or can get later. It scans all held locks.
func (v *View) LowestToken() Token {
	lowest := v.token + 1
	v.held.Scan(func(c *claim) bool {
		lowest = min(lowest, c.token)
		return true
	})
	return lowest
}

// OldestToken returns the lowest fencing token of the locks that a session holds. It scans all held locks.
func (v *View) OldestToken(session LeaseID) (token Token, holds bool) {
	v.held.Scan(func(c *claim) bool {
		if c.id.Session == session && (!holds || c.token < token) {
			token, holds = c.token, true
		}
		return true
	})
	return token, holds
}
