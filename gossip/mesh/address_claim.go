package mesh

import "time"

// maxClaimDials is the maximum number of dials made to verify a report that a member
// has restarted at another address.
const maxClaimDials = 3

// noteClaim handles a report that a member has restarted at another address. It
// schedules a dial to that address, or returns false if it ignores the report.
//
// memberlist discards such reports until it knows that the old process is dead. Without
// the dial, two nodes that restart on new addresses at the same time would not find
// each other until the next push/pull.
func (r *roster) noteClaim(now time.Time, name string, c claim) bool {
	rec := r.records[name]
	if rec == nil || c.inc <= rec.member.Inc || c.inc <= rec.claim.inc || isFutureDated(r.referenceTime(now), c.inc) || c.addr == r.self.addr {
		return false
	}
	if rec.link != nil && rec.link.peer.inc >= c.inc {
		return false
	}
	rec.claim, rec.claimDialsLeft, rec.nextClaimDial = c, maxClaimDials, now
	r.active.stale = true
	if r.alive > healers { // in a large cluster, add a random delay so that not all members dial at once
		rec.nextClaimDial = r.firstHeal(now)
	}
	return true
}

// tickClaim returns a dial to the new address at which rec's member was reported (see
// noteClaim), if such a dial is due.
func (r *roster) tickClaim(now time.Time, rec *record) (action, bool) {
	switch {
	case rec.claimDialsLeft == 0 || rec.dialing || now.Before(rec.nextClaimDial):
		return action{}, false
	case rec.member.Inc >= rec.claim.inc:
		rec.claimDialsLeft = 0
		return action{}, false
	}
	rec.claimDialsLeft--
	rec.nextClaimDial = now.Add(r.timing.Redial)
	rec.dialing = true
	return action{kind: actDial, name: rec.member.Name, addr: rec.claim.addr}, true
}
