package mesh

import (
	"testing"
	"time"
)

func TestBusySeedIsDialedLessOften(t *testing.T) {
	r := testRoster("m", 5, "10.0.0.1:1")
	s := r.seeds[0]
	for i, step := range []struct {
		busy bool
		want time.Duration
	}{{true, 4}, {true, 8}, {true, 16}, {true, 16}, {false, 2}} {
		r.seedDialed(epoch, s, []seedAnswer{{addr: s.addr, busy: step.busy}}, nil)
		if got, want := s.next.Sub(epoch), step.want*time.Second; got > want || got < want*3/4 {
			t.Errorf("attempt %d: the next follows after %v, want about %v", i, got, want)
		}
	}
}

func TestBusySeedGetsMoreTime(t *testing.T) {
	r := testRoster("m", 5, "10.0.0.1:1")
	s := r.seeds[0]
	r.nextSeedAddrs(s, []string{s.addr})
	for i, want := range []time.Duration{1, 2, 4, 4} {
		if got := r.seedTimeoutFactor(s.addr); got != want {
			t.Errorf("attempt %d may take %d times the usual timeout, want %d", i, got, want)
		}
		r.seedDialed(epoch, s, []seedAnswer{{addr: s.addr, busy: true}}, nil)
	}
}

func TestOverloadedSeedClosesUnwantedLinksSooner(t *testing.T) {
	const joined = 50
	r := largeRoster(joined)
	for _, m := range r.members() {
		r.linkUp(epoch, peer(m.Name, m.Inc), false)
		r.setPeerWants(m.Name, false)
	}
	r.tick(epoch, 9)
	now := epoch.Add(r.timing.LinkSurplus / 2)
	expect(t, "healthy", kinds(r.tick(now, 9)), nil)
	r.monitor.TimerFired(epoch, now)
	if closed := len(r.tick(now, 9)); closed != joined {
		t.Errorf("%d of %d links are closed", closed, joined)
	}
}
