package keyspace

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/internal/base/container/shrink"
)

// A succession is the state of a keyspace's [QuotaSuccessor]. It is protected by the keyspace's mu.
type succession struct {
	ended []crdt.Inc                   // as of the last call of Due
	due   shrink.Map[string, struct{}] // keys of the counters in which ended may have quota
}

// note records that the counter at key has changed. A transfer to an ended incarnation can arrive at any time.
func (s *succession) note(key string) {
	if len(s.ended) > 0 {
		s.due.Set(key, struct{}{})
	}
}

// A QuotaSuccessor takes over the quota that ended incarnations have in a keyspace's bounded counters. One
// goroutine calls Due, Claim, Confirms for each other replica, and Inherit; see [crdt.Draft.BoundedInherit].
type QuotaSuccessor struct{ Keyspace *Keyspace }

// HasCounters reports whether the keyspace contains a bounded counter.
func (s QuotaSuccessor) HasCounters() bool {
	k := s.Keyspace
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.bounded.Len() > 0
}

// Due sets the incarnations to inherit from, and reports whether there is anything to inherit. While
// they stay the same, it checks only the counters that have changed or were due before.
func (s QuotaSuccessor) Due(ended []crdt.Inc) bool {
	k := s.Keyspace
	k.mu.Lock()
	defer k.mu.Unlock()
	due := &k.succession.due
	ended = slices.DeleteFunc(slices.Clone(ended), s.belowHorizon)
	if !slices.Equal(ended, k.succession.ended) {
		k.succession.ended = ended
		for key := range shrink.Keys(&k.bounded) {
			due.Set(key, struct{}{})
		}
	}
	for _, key := range slices.Collect(shrink.Keys(due)) {
		if !crdt.BoundedInheritable(k.index.Ascend(key, ""), k.rep.Replica().Inc(), ended) {
			due.Delete(key)
		}
	}
	return due.Len() > 0
}

// belowHorizon reports whether the replica may have discarded writes of inc, and with them a
// subtraction. The caller must hold the keyspace's mu.
func (s QuotaSuccessor) belowHorizon(inc crdt.Inc) bool { return inc < s.Keyspace.rep.Horizon() }

// Claim claims the quota that is due, and returns the dots that every other replica must confirm.
func (s QuotaSuccessor) Claim(now time.Time) (claims crdt.Dots) {
	k := s.Keyspace
	k.drive(now, func() {
		s.updateDue(now, (*crdt.Draft).BoundedClaim)
		r := k.rep.Replica()
		claims = r.Clock().Entry(r.Inc()).Dots(r.Inc())
	})
	return claims
}

// Confirms returns nil if a peer's [Keyspace.HandoffAck] shows that the peer had stored the claims, and
// had no write to a counter that this replica still lacks.
func (s QuotaSuccessor) Confirms(ack []byte, claims crdt.Dots) error {
	d := crdt.NewDecoder()
	d.Reset(ack)
	theirs, _, err := parseHandoffAck(d)
	if err != nil {
		return fmt.Errorf("parse its acknowledgement: %w", err)
	}
	if d.Len() == 0 {
		return errors.New("it runs version 0.5 or earlier, which cannot list all its writes; upgrade it")
	}
	outside, err := d.Dots(maxIncs)
	if err != nil {
		return fmt.Errorf("parse its acknowledgement: %w", err)
	}
	if !theirs.clock.ContainsAll(claims) {
		return errors.New("it has not received this node's writes yet")
	}
	k := s.Keyspace
	k.mu.Lock()
	defer k.mu.Unlock()
	have := k.rep.Replica().Clock().Clone()
	have.AddAll(s.provisional())
	if !have.ContainsAll(knownDots(theirs.clock)) || !have.ContainsAll(outside) {
		return errors.New("it has writes that this node has not received yet")
	}
	return nil
}

// Inherit takes over the claimed quota.
func (s QuotaSuccessor) Inherit(now time.Time) {
	k := s.Keyspace
	k.drive(now, func() {
		k.succession.ended = slices.DeleteFunc(k.succession.ended, s.belowHorizon) // the horizon may have risen since Due
		ended := func(sp crdt.Span) bool { return slices.Contains(k.succession.ended, sp.Inc) }
		if !slices.ContainsFunc(k.rep.BufferedDots(), ended) { // a buffered write may be a subtraction
			s.updateDue(now, (*crdt.Draft).BoundedInherit)
		}
	})
}

// updateDue applies edit to each counter that is due. The caller must hold the keyspace's mu.
func (s QuotaSuccessor) updateDue(now time.Time, edit func(d *crdt.Draft, key string, ended []crdt.Inc) error) {
	k := s.Keyspace
	if k.done || k.suspended || k.rep.Lost() {
		return
	}
	for _, key := range slices.Sorted(shrink.Keys(&k.succession.due)) {
		_, _, err := k.rep.Update(now, k.env.Clock.Now(now), k.lifetimes.visible, func(d *crdt.Draft) error { return edit(d, key, k.succession.ended) })
		if err != nil && !errors.Is(err, crdt.ErrBehind) {
			k.succession.due.Delete(key) // until the counter changes
			k.env.Logger.Warn("cannot take over the bounded counter quota that this node had before its restart", "keyspace", k.name, "err", err)
		}
	}
}

// outsideClock returns the dots of the writes that the replica has although its clock lacks them,
// and that may change a counter. The caller must hold the keyspace's mu.
func (s QuotaSuccessor) outsideClock() crdt.Dots {
	return s.provisional().Union(s.Keyspace.rep.BufferedDots())
}

// provisional returns the dots of the counters' provisional cells. The caller must hold the keyspace's mu.
func (s QuotaSuccessor) provisional() crdt.Dots {
	k := s.Keyspace
	var dots []crdt.Dot
	for key := range shrink.Keys(&k.bounded) {
		for c := range k.index.Ascend(key, "") {
			if !k.rep.Replica().Clock().Contains(c.Dot) {
				dots = append(dots, c.Dot)
			}
		}
	}
	return crdt.DotsOf(dots...)
}
