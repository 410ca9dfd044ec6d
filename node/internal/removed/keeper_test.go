package removed

import (
	"strconv"
	"testing"
	"time"

	"github.com/meshkv/meshkv/gossip"
)

func TestClockLag(t *testing.T) {
	for name, c := range map[string]struct {
		offsets []time.Duration
		want    time.Duration
	}{
		"single peer":       {offsets: []time.Duration{time.Hour}},
		"one of two ahead":  {offsets: []time.Duration{time.Hour, 0}},
		"both peers behind": {offsets: []time.Duration{-time.Hour, -time.Hour}},
		"normal drift":      {offsets: []time.Duration{time.Millisecond, time.Millisecond}},
		"both peers ahead":  {offsets: []time.Duration{2 * time.Hour, time.Hour}, want: time.Hour},
	} {
		links := []gossip.LinkStats{{Peer: "silent", ClockOffset: time.Hour}} // not heard from
		for i, offset := range c.offsets {
			links = append(links, gossip.LinkStats{Peer: gossip.PeerID(strconv.Itoa(i)), Heard: true, ClockOffset: offset})
		}
		k := Keeper{cfg: Config{Links: func() []gossip.LinkStats { return links }}}
		if got := k.ClockLag(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
