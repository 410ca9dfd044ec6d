package peers

import (
	"maps"
	"slices"
	"time"

	"github.com/meshkv/meshkv/gossip"
)

// ClockOffsets returns the LinkStats.ClockOffset of each peer that this node has heard from on one of the links.
func ClockOffsets(links []gossip.LinkStats) []time.Duration {
	offsets := make(map[gossip.PeerID]time.Duration)
	for _, l := range links {
		if l.Heard {
			offsets[l.Peer] = l.ClockOffset
		}
	}
	return slices.Collect(maps.Values(offsets))
}
