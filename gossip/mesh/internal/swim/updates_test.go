package swim

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestEarlyDeathsAreDemoted(t *testing.T) {
	report := func(kind byte, incarnation uint32, from string) string {
		return string(encode(kind, accusation{Incarnation: incarnation, Node: "a", From: from}))
	}
	const dead, suspect = deadType, suspectType
	a := newTestAgent(&fakeHost{})
	for _, c := range []struct {
		name        string
		at          time.Duration
		kind, want  byte
		incarnation uint32
		from        string
	}{
		{"never suspected", 0, dead, suspect, 1, "b"},
		{"repeated too soon", 2 * time.Second, dead, suspect, 1, "b"},
		{"not refuted in time", 3 * time.Second, dead, dead, 1, "b"},
		{"refuted, and accused again", 4 * time.Second, dead, suspect, 2, "b"},
		{"suspected", 5 * time.Second, suspect, suspect, 3, "b"},
		{"crashed", 8 * time.Second, dead, dead, 3, "c"},
		{"outdated", 8 * time.Second, dead, suspect, 2, "b"},
		{"leaving", 8 * time.Second, dead, dead, 4, "a"},
	} {
		for _, checksum := range []bool{false, true} {
			got := packetOf(checksum, "\x04news", report(c.kind, c.incarnation, c.from))
			a.demoteEarlyDeaths(got, epoch.Add(c.at))
			if want := packetOf(checksum, "\x04news", report(c.want, c.incarnation, c.from)); !slices.Equal(got, want) {
				t.Errorf("%s: got % x, want % x", c.name, got, want)
			}
		}
	}
}

// An update that arrives on a link is passed on once, without memberlist's help.
func TestUpdateIsPassedOnOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &fakeHost{}
		a := newTestAgent(host)
		a.trackUpdates("a", true)
		for _, incarnation := range []uint32{2, 2, 1, 3} {
			for _, name := range []string{"a", "stranger"} {
				a.HandleLinkPacket(encode(aliveType, alive{Node: name, Incarnation: incarnation}), &net.UDPAddr{})
				a.HandleLinkPacket(encode(suspectType, accusation{Node: name, Incarnation: incarnation}), &net.UDPAddr{})
			}
			time.Sleep(2 * dedupWindow)
		}
		if want := []string{"a", "a", "a", "a"}; !slices.Equal(host.flooded, want) {
			t.Errorf("passed on messages about %v, want two each for the incarnations 2 and 3 of a", host.flooded)
		}
	})
}
