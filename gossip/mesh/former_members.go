package mesh

import (
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

const (
	maxFormer        = 64
	maxFormerBackoff = 15 * time.Second
	// A node of a large cluster starts by dialing firstFormerDials of its saved members, and
	// dials formerFanout more for each that does not answer. Three waves thus try all of them.
	firstFormerDials, formerFanout = 2, 5
)

// A formerMember is a member that serf does not know but that is still redialed. It was
// either reaped after it failed, or saved by an earlier run.
type formerMember struct {
	name, addr string
	dialing    bool
	fails      int
	next       time.Time // zero until the first dial has been scheduled
}

// addFormer adds members known from an earlier run. In a full mesh, all are dialed at once,
// because the node needs a link to each. In a large cluster it needs only one that answers,
// whose member list then determines the neighbors.
func (r *roster) addFormer(known []formerMember) {
	for _, f := range known {
		if f.name != r.self.name && f.addr != r.self.addr && r.records[f.name] == nil && len(r.former) < maxFormer {
			r.former = append(r.former, f)
		}
	}
	if r.formerDials = len(r.former); len(r.former) >= overlay.MaxComplete {
		r.formerDials = firstFormerDials
		r.rand.Shuffle(len(r.former), func(i, j int) { r.former[i], r.former[j] = r.former[j], r.former[i] })
	}
}

// tickFormer returns up to budget dials of former members that are due.
func (r *roster) tickFormer(now time.Time, budget int) (acts []action) {
	r.former = slices.DeleteFunc(r.former, func(f formerMember) bool {
		rec := r.records[f.name] // see addFailed
		return rec != nil && rec.member.Status == StatusFailed && rec.left()
	})
	for i := range r.former {
		f := &r.former[i]
		switch {
		case !f.next.IsZero():
		case r.isSeedAddr(f.addr): // the seed's dial comes first; see nextSeedAddrs
			f.next = now.Add(r.timing.Redial)
		case r.formerDials > 0:
			f.next = now
			r.formerDials--
		case r.links > 0: // the peer's member list may lack f, if the peer has restarted too or is cut off
			spread := r.timing.Redial * time.Duration(len(r.former)) / healers
			f.next = now.Add(r.timing.Redial + time.Duration(r.rand.Int64N(int64(spread)+1)))
		default:
			continue
		}
		if !f.dialing && !now.Before(f.next) && len(acts) < budget {
			f.dialing = true
			acts = append(acts, action{kind: actFormer, name: f.name, addr: f.addr})
		}
	}
	return acts
}

// formerDialed records the result of a dial to a former member. The argument answered is the
// name of the node that answered, if any. If another node now has the address, that
// address is dropped.
func (r *roster) formerDialed(start time.Time, name, addr, answered string) {
	if r.links == 0 {
		r.formerDials = min(r.formerDials+formerFanout, maxFormer)
	}
	i := slices.IndexFunc(r.former, func(f formerMember) bool { return f.name == name && f.addr == addr })
	if i < 0 {
		return
	}
	f := &r.former[i]
	if answered != "" && answered != name {
		r.former = slices.Delete(r.former, i, i+1)
		return
	}
	f.dialing = false
	f.next = start.Add(r.healDelay(min(maxFormerBackoff, r.timing.Redial<<min(f.fails, 10)), r.alive))
	f.fails++
}
