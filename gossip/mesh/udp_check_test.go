package mesh

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/internal/testutil/testnet"
)

func TestPingsWithoutUDP(t *testing.T) {
	alive := map[string]bool{"a": true, "b": true, "c": true, "d": true}
	for _, c := range []struct {
		name string
		seen string // one letter per ack, naming the member: lower case for TCP only, upper case for UDP
		want []string
	}{
		{"a lost datagram", "a", nil},
		{"again and again", "aa", []string{"a"}},
		{"not in a row", "aAa", nil},
		{"each once", "abcd", []string{"a", "b", "c", "d"}},
		{"some are reached", "abcCd", nil},
		{"not a live member", "xx", nil},
	} {
		var p pingTracker
		for _, r := range c.seen {
			if name := string(r); alive[name] || name == "x" {
				p.byTCP(name, epoch)
			} else {
				p.byUDP(string(r + 'a' - 'A'))
			}
		}
		if got := p.withoutUDP(alive); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// Blocked UDP is detected from memberlist's log, its only signal. A member counts as
// reachable over UDP if an indirect ping succeeds.
func TestBlockedUDPIsNoticed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, _, _ := c.startTrio(nil)
		c.net.Block(testnet.Route{To: "b", Traffic: testnet.Packets})
		a.until("b is without UDP", waitTimeout, func() bool { return slices.Equal(a.WithoutUDP(), []string{"b"}) })
		c.net.Heal()
		a.until("b has UDP again", waitTimeout, func() bool { return len(a.WithoutUDP()) == 0 })
	})
}

// A member with an active link gets no TCP fallback ping. Blocked UDP must still be
// detected, and a merely slow member must not be reported.
func TestBlockedUDPWithActiveLink(t *testing.T) {
	const never = -1
	for _, c := range []struct {
		name   string
		missed []time.Duration // times of the pings that got no UDP ack
		heard  time.Duration   // time of the last datagram from the member
		want   []string
	}{
		{"a lost datagram", []time.Duration{0}, never, nil},
		{"no datagrams", []time.Duration{0, time.Minute}, never, []string{"a"}},
		{"none any more", []time.Duration{time.Minute, 2 * time.Minute}, time.Second, []string{"a"}},
		{"late answers", []time.Duration{0, time.Minute}, time.Second, nil},
		{"busy for a moment", []time.Duration{0, time.Second, 2 * time.Second}, never, nil},
		{"they come again", []time.Duration{0, time.Minute, 2 * time.Minute}, 90 * time.Second, nil},
	} {
		var p pingTracker
		for _, at := range c.missed {
			var heard time.Time
			if c.heard != never && c.heard <= at {
				heard = epoch.Add(c.heard)
			}
			p.byLink("a", epoch.Add(at), heard)
		}
		if got := p.withoutUDP(map[string]bool{"a": true}); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRepeatFilter(t *testing.T) {
	var k repeatFilter
	now := time.Unix(1_000_000, 0)
	for _, c := range []struct {
		after time.Duration
		line  string
		like  int
		ok    bool
	}{
		{0, "no answer from 10.0.0.1:7950", 0, true},
		{time.Second, "no answer from 10.0.0.1:7951", 0, false},
		{time.Second, "another one", 0, true},
		{time.Second, "no answer from 10.0.0.2:7950", 0, false},
		{repeatWindow, "no answer from 10.0.0.1:7950", 2, true},
		{time.Second, "no answer from 10.0.0.1:7950", 0, false},
	} {
		now = now.Add(c.after)
		if suppressed, ok := k.allow(now, c.line); suppressed != c.like || ok != c.ok {
			t.Errorf("%s: got %d, %v, want %d, %v", c.line, suppressed, ok, c.like, c.ok)
		}
	}
	for i := range 10 * maxRepeatEntries {
		k.allow(now, string(rune('a'+i%26))+string(rune('A'+i/26)))
	}
	if len(k) > maxRepeatEntries {
		t.Errorf("%d kinds", len(k))
	}
}
