package swim

import (
	"net"
	"time"

	"github.com/cespare/xxhash/v2"
)

// SWIM assumes that every member reaches most others. A member that does not will suspect
// healthy members, miss their refutations, and declare them dead. In this file, flood delivers
// the suspicion and its refutation, and demoteEarlyDeaths keeps the other members from
// believing a premature report.

// flood sends the membership updates in packet b over the links, if the rules call for it.
func (a *Agent) flood(b []byte) {
	now := time.Now()
	a.mu.Lock()
	accused := a.accusations.Latest()
	a.mu.Unlock()
	if !a.host.Local().Floods(now.Sub(accused)) {
		return
	}
	eachMessage(b, func(message []byte) {
		if !isUpdate(message[0]) || a.flooded.checkAndAdd(message, now) {
			return
		}
		var update accusation
		if message[0] == userType || decode(message, &update) {
			a.host.Flood(message, update.Node)
		}
	})
}

// NoteIsolation makes the Agent flood updates as it does after an accusation. The Host calls it when
// the tags of a node report the start or the end of its isolation.
func (a *Agent) NoteIsolation() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.accusations.NoteIsolation(time.Now())
}

// HandleLinkPacket is like HandlePacket, for a packet that has arrived on a link.
func (a *Agent) HandleLinkPacket(b []byte, from net.Addr) {
	a.HandlePacket(b, from, time.Now())
	if a.host.Local().PassesOn() {
		a.passOn(b)
	}
}

// passOn floods packet b if it is a new alive or suspect message. memberlist would pass the
// message on too, but only in its next round of gossip.
func (a *Agent) passOn(b []byte) {
	var update accusation
	if b[0] != aliveType && b[0] != suspectType || !decode(b, &update) {
		return
	}
	// SWIM orders a member's updates by incarnation, and a suspicion after the alive
	// message. Only an update of a higher rank is passed on, so none circulates.
	rank := 2 * uint64(update.Incarnation)
	if b[0] == suspectType {
		rank++
	}
	a.mu.Lock()
	last, known := a.passedOn[update.Node]
	isNew := known && rank > last
	if isNew {
		a.passedOn[update.Node] = rank
	}
	a.mu.Unlock()
	if isNew {
		a.flood(b)
	}
}

// trackUpdates records whether passOn handles the updates of the named member.
func (a *Agent) trackUpdates(name string, isMember bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, tracked := a.passedOn[name]; !isMember {
		delete(a.passedOn, name)
	} else if !tracked && name != a.cfg.Name {
		a.passedOn[name] = 0
	}
}

// demoteEarlyDeaths records the accusations in packet b. It rewrites a report of a death to a
// suspicion, in place, unless the member has had time to refute one.
func (a *Agent) demoteEarlyDeaths(b []byte, now time.Time) {
	if isCorrupt(b) {
		return
	}
	changed := false
	eachMessage(b, func(message []byte) {
		var report accusation
		isReport := (message[0] == suspectType || message[0] == deadType) && decode(message, &report)
		if !isReport || report.From == report.Node { // a member that leaves reports itself as dead
			return
		}
		id := xxhash.Sum64String(report.Node)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.accusations.Note(now, id, report.Incarnation)
		if message[0] == deadType && !a.accusations.BelievesDeath(now, id, report.Incarnation) {
			message[0], changed = suspectType, true
		}
	})
	if changed {
		updateCRC(b)
	}
}
