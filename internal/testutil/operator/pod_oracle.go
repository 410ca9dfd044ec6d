package operator

import (
	"slices"
	"sync"
	"time"
)

// A Term is one period of leadership of a process. Each process of a run has its own name.
type Term struct {
	Process string
	Token   uint64
	Valid   func() bool // reports whether the process still considers its lease unexpired
}

// A FencedWrite is an acknowledged strong write of a leader, to a key that nothing else writes.
type FencedWrite struct {
	Process string
	Key     string
	Start   time.Time
}

// A PodOracle checks the guarantees of identical replicas that heal by themselves. The zero
// value is ready to use. It is safe for concurrent use, and reads no clock.
//
// From the moment that the seeds omit a running replica until Converged, the cluster may be
// split. Each side can then have a leader. If a side dies, the other cannot know of its tokens
// and writes, so those count only if their process still runs.
type PodOracle struct {
	mu        sync.Mutex // protects the fields below
	split     bool
	terms     []sided[Term]
	writes    []sided[FencedWrite] // not known to be lost
	told      map[string]time.Time // latest report of a loss, by process
	violation *Violation           // the first one

	writeCount, termCount int
}

// A sided value records whether the cluster may have been split when the event happened.
type sided[T any] struct {
	event T
	split bool
}

// PermitSplit records that the seeds omit a running or paused replica.
func (o *PodOracle) PermitSplit() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.split = true
}

// Elected records the start of a term.
func (o *PodOracle) Elected(t Term) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.split && o.violation == nil {
		o.violation = o.checkSuccession(t)
	}
	o.terms = append(o.terms, sided[Term]{t, o.split})
	o.termCount++
}

func (o *PodOracle) checkSuccession(next Term) *Violation {
	for _, earlier := range o.terms {
		t := earlier.event
		if t.Valid() {
			return Violationf(TwoHolders, "%s leads with token %d, while the lease of %s with token %d has not expired", next.Process, next.Token, t.Process, t.Token)
		}
		if t.Token >= next.Token {
			return Violationf(WentBack, "%s leads with token %d, after %s with token %d", next.Process, next.Token, t.Process, t.Token)
		}
	}
	return nil
}

// Wrote records an acknowledged write.
func (o *PodOracle) Wrote(w FencedWrite) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writes = append(o.writes, sided[FencedWrite]{w, o.split})
	o.writeCount++
}

// Told records that a process was told that strong writes may be lost.
func (o *PodOracle) Told(process string, at time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.told == nil {
		o.told = make(map[string]time.Time)
	}
	o.told[process] = at
}

// Violation returns the first violation among the terms, or nil.
func (o *PodOracle) Violation() *Violation {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.violation
}

// Counts returns how many writes and terms were recorded.
func (o *PodOracle) Counts() (writes, terms int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.writeCount, o.termCount
}

// Leaders returns the terms whose leases have not expired.
func (o *PodOracle) Leaders() (leaders []Term) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, t := range o.terms {
		if t.event.Valid() {
			leaders = append(leaders, t.event)
		}
	}
	return leaders
}

// CheckLeader checks that exactly one process leads, that it has written since the given time,
// and that its token exceeds all others.
func (o *PodOracle) CheckLeader(running []string, since time.Time) *Violation {
	leaders := o.Leaders()
	if len(leaders) != 1 {
		return Violationf(NoRecovery, "%d replicas lead", len(leaders))
	}
	leader := leaders[0]
	o.mu.Lock()
	defer o.mu.Unlock()
	wrote := slices.ContainsFunc(o.writes, func(w sided[FencedWrite]) bool {
		return w.event.Process == leader.Process && !w.event.Start.Before(since)
	})
	if !wrote {
		return Violationf(NoRecovery, "%s leads, but its writes fail", leader.Process)
	}
	for _, other := range o.terms {
		t := other.event
		known := !other.split || slices.Contains(running, t.Process)
		if known && !t.Valid() && t.Token >= leader.Token {
			return Violationf(WentBack, "%s leads with token %d, although %s had token %d", leader.Process, leader.Token, t.Process, t.Token)
		}
	}
	return nil
}

// CheckStored checks the keys that a linearizable read, which started at the given time, has
// returned. A write may be missing only if its process was notified of a loss afterwards or, if that
// process no longer runs, some other process was.
func (o *PodOracle) CheckStored(running []string, start time.Time, stored map[string]bool) *Violation {
	o.mu.Lock()
	defer o.mu.Unlock()
	var latest time.Time
	for _, at := range o.told {
		if at.After(latest) {
			latest = at
		}
	}
	var kept []sided[FencedWrite]
	for _, write := range o.writes {
		w := write.event
		runs := slices.Contains(running, w.Process)
		switch {
		case stored[w.Key] || w.Start.After(start.Add(-MaxWriteTime)):
			kept = append(kept, write)
		case runs && o.told[w.Process].Before(w.Start):
			return Violationf(LostWrite, "%s is missing, and its writer %s was not told", w.Key, w.Process)
		case !write.split && latest.Before(w.Start):
			return Violationf(LostWrite, "%s is missing, and no replica was told", w.Key)
		}
	}
	o.writes = kept
	return nil
}

// MaxWriteTime is the timeout of a FencedWrite. A younger write may be concurrent with a read.
const MaxWriteTime = 2 * time.Second

// Converged records that the running processes form one cluster, and have passed both checks.
func (o *PodOracle) Converged() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.split = false
	o.terms = slices.DeleteFunc(o.terms, func(t sided[Term]) bool { return !t.event.Valid() }) // the leader has the highest token
	for i := range o.terms {
		o.terms[i].split = false
	}
	for i := range o.writes {
		o.writes[i].split = false
	}
}
