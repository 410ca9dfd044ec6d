package knowledge

import "time"

const (
	// mergeGrace is how long a replica whose peers are all stale too, as after a power cut,
	// waits for a link to another replica, which may be current.
	mergeGrace = 2 * time.Second
	// recountInterval is how often a replica that waits for absent peers counts them again.
	recountInterval = time.Second
)

// A Kind selects the rules for a replica.
type Kind uint8

const (
	// User is a keyspace that the keyspace registry lists. It is verified once it is complete.
	User Kind = iota
	// System is a system keyspace. It has no initial sync, because a node needs it to find out
	// whom to wait for. It is verified again after each start and each time the node was cut off.
	System
	// Mirror is a read-only replica of a strong keyspace. It never waits for peers that it
	// lacks, because the servers answer its reads meanwhile.
	Mirror
)

// A Replica is the state machine of one replica. It is not safe for concurrent use.
type Replica struct {
	kind    Kind
	status  Status
	matched bool

	stall         stall     // of the initial sync, or of a system keyspace's verification
	strandedSince time.Time // zero unless status.Copy is Stranded
	exhaustedAt   time.Time // when the linked peers first had nothing more to send
	recountAt     time.Time // when to take the next census while cut off
	verifyAt      time.Time // when to take the next census while unverified
}

// Existing returns a replica that has no data to copy, at a node in the given state.
func Existing(kind Kind, node State) *Replica {
	return &Replica{kind: kind, status: Status{State: node, Copy: Complete, Serves: true, Verified: kind != System}}
}

// Joining returns a replica that starts its initial sync. The argument serves is true if the node
// created the keyspace without knowing whether its cluster has one of that name.
func Joining(kind Kind, serves bool) *Replica {
	return &Replica{kind: kind, status: Status{Serves: serves}}
}

// Status returns the status after the last step.
func (r *Replica) Status() Status {
	s := r.status
	if r.matched {
		s.Evidence = Peers
		if s.Verified {
			s.Evidence = History
		}
	}
	return s
}

// Final reports whether only [Replica.Reset] can still change the status.
func (s Status) Final() bool { return s.State == Synced && s.Evidence == History }

// StrandedFor returns for how long the initial sync has been [Stranded], or 0.
func (r *Replica) StrandedFor(now time.Time) time.Duration {
	if r.strandedSince.IsZero() {
		return 0
	}
	return now.Sub(r.strandedSince)
}

// Reset sets the state after the node has lost or regained contact with its cluster.
func (r *Replica) Reset(state State) {
	r.status.State, r.exhaustedAt, r.recountAt = state, time.Time{}, time.Time{}
	if r.kind == System && state == CutOff { // a new link may verify the replica before the node notices the link
		r.status.Verified, r.stall = false, stall{}
	}
}

// Step advances the replica.
func (r *Replica) Step(now time.Time, o Observation) {
	s := &r.status
	r.matched = r.matched || o.Matched
	if s.Copy != Complete {
		s.Copy = r.copy(now, o)
		s.Serves = s.Serves || s.Copy == Complete || s.Copy == Alone
		s.Verified = s.Copy == Complete
		if s.Copy != Stranded {
			r.strandedSince = time.Time{}
		} else if r.strandedSince.IsZero() {
			r.strandedSince = now
		}
	}
	if r.kind == System && !s.Verified {
		s.Verified = r.verified(now, o)
	}
	if s.State != Synced && o.Members != Unreachable {
		s.State = r.state(now, o)
	}
}

// copy returns the progress of an initial sync that was not complete so far.
func (r *Replica) copy(now time.Time, o Observation) Copy {
	switch {
	case r.kind == Mirror && o.Filled, r.kind != Mirror && o.CaughtUp:
		return Complete
	case r.kind == Mirror:
		return Copying
	case !o.Stalled:
		r.stall.interrupt(o.HasSource)
		return Copying
	}
	c := o.Census()
	d, awaited := r.stall.observe(now, c)
	if c.New {
		awaited = 0
	}
	timeout := AloneAfter
	if c.Linked > 0 {
		timeout = stallTimeout
	}
	noneFailed := c.Complete && awaited == 0
	linkExpected := len(c.Unlinked) > 0 || !c.Complete && c.NodeLinked
	switch {
	case noneFailed && len(c.Unlinked) == 0:
		return Complete
	case linkExpected && d < timeout:
		return Copying
	case noneFailed && c.Linked > 0:
		return Complete
	case c.Linked+len(c.Unlinked)+awaited == 0 && !c.NodeLinked:
		return Alone
	}
	return Stranded
}

// verified reports whether a system keyspace that was unverified so far has the cluster's history.
//
// Without a verified peer, as in a new cluster or after a power cut, that needs every member and
// every seed of a new member to be accounted for. The conclusion waits for mergeGrace, because
// the news that a seed has answered can overtake the news of the member that it leads to.
func (r *Replica) verified(now time.Time, o Observation) bool {
	switch {
	case o.Verified:
		return true
	case o.Sole:
		return !o.Census().Seeking
	case !o.Pooled || o.Members != Known:
		r.stall.interrupt(false)
		return false
	case now.Before(r.verifyAt):
		return false
	}
	r.verifyAt = now.Add(recountInterval)
	c := o.Census()
	if c.Seeking || !c.Complete {
		r.stall.interrupt(true)
		return false
	}
	d, awaited := r.stall.observe(now, c)
	switch {
	case awaited > 0 || c.Linked == 0:
		return false
	case len(c.Unlinked) > 0:
		return d >= stallTimeout
	}
	return d >= mergeGrace
}

// state returns the state of a replica that was not synced so far.
func (r *Replica) state(now time.Time, o Observation) State {
	switch {
	case r.kind == Mirror:
		return r.mirrorState(o)
	case r.status.Copy == Copying:
		return NotSynced
	case r.status.Copy != Complete:
		return CutOff
	case o.Current:
		return Synced
	case !o.Exhausted || o.Members != Known && o.Count == 0:
		return NotSynced
	case o.Count == 0 && now.Before(r.recountAt):
		return CutOff
	}
	if r.exhaustedAt.IsZero() {
		r.exhaustedAt = now
	}
	if o.Members != Known { // let the grace periods of all replicas overlap
		return NotSynced
	}

	// The replica has found no current peer, and has the data of all its linked peers.
	c, d := o.Census(), now.Sub(r.exhaustedAt)
	absent := !o.Last && len(c.Unlinked)+len(c.Failed) > 0
	mayFindCurrent := absent || c.SeedPending
	switch {
	case c.Linked > 0 && mayFindCurrent && d < mergeGrace:
		return NotSynced
	case c.Linked > 0 || !absent: // together, the reachable replicas are all that the cluster has
		return Synced
	case len(c.Unlinked) > 0 && d < AloneAfter:
		return NotSynced
	}
	r.recountAt = now.Add(recountInterval)
	return CutOff
}

func (r *Replica) mirrorState(o Observation) State {
	switch {
	case !r.matched && o.Count > 0:
		return NotSynced
	case r.matched && r.status.Copy == Complete:
		return Synced
	}
	return CutOff
}
