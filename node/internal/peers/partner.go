package peers

import (
	"math/rand/v2"
	"time"

	"github.com/meshkv/meshkv/gossip/overlay"
)

// partnerEvery is how often a node picks a new random peer for anti-entropy; see
// [partner].
const partnerEvery = 30 * time.Second

// A partner is a randomly chosen member to which a node keeps one extra link, besides
// the links to its regular neighbors. The two nodes run anti-entropy on all keyspaces
// that they share.
//
// The partner changes only on a timer. Picking a new one at every membership change
// would make every node open a new link each time. A node has no partner for the first
// partnerEvery after it starts, while it is still syncing with its neighbors.
type partner struct {
	name string
	due  bool // the next call of p.current picks a new partner
}

// current returns the partner's name, or "" if there is no partner or the partner is no
// longer alive. If a new partner is due, it first picks one of the members in zones.
// The map alive has the names of the other live members as its keys.
func (p *partner) current(zones *overlay.Zones, self string, alive map[string]string) string {
	if p.due {
		p.name, p.due = zones.Partner(self, rand.Uint64()), false
	}
	if _, ok := alive[p.name]; !ok {
		return ""
	}
	return p.name
}
