package paths

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"
)

var epoch = time.Unix(1_700_000_000, 0)

func TestPingsWithoutUDP(t *testing.T) {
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
		var u UDP
		peers := map[string]*Peer{"a": {}, "b": {}, "c": {}, "d": {}, "x": {}}
		for _, r := range c.seen {
			if p := peers[string(r)]; p != nil {
				u.AckedOverTCP(p, epoch)
			} else {
				u.Acked(peers[strings.ToLower(string(r))])
			}
		}
		var got []string
		for _, name := range slices.Sorted(maps.Keys(peers)) {
			if peers[name].Quality(epoch, Facts{Live: name != "x"}, u).NoUDP {
				got = append(got, name)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

// A member with an active link gets no TCP fallback ping. Blocked UDP must still be
// detected, and a merely slow member must not be reported.
func TestBlockedUDPWithActiveLink(t *testing.T) {
	const never = -1
	for _, c := range []struct {
		name   string
		missed []time.Duration // times of the pings that got no UDP ack
		heard  time.Duration   // time of the last datagram from the member
		want   bool
	}{
		{"a lost datagram", []time.Duration{0}, never, false},
		{"no datagrams", []time.Duration{0, time.Minute}, never, true},
		{"none any more", []time.Duration{time.Minute, 2 * time.Minute}, time.Second, true},
		{"late answers", []time.Duration{0, time.Minute}, time.Second, false},
		{"busy for a moment", []time.Duration{0, time.Second, 2 * time.Second}, never, false},
		{"they come again", []time.Duration{0, time.Minute, 2 * time.Minute}, 90 * time.Second, false},
	} {
		var u UDP
		var p Peer
		for _, at := range c.missed {
			if c.heard != never && c.heard <= at {
				p.Heard = epoch.Add(c.heard)
			}
			u.MissedWhileLinked(&p, epoch.Add(at))
		}
		if got := u.blocked(&p); got != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestRoute(t *testing.T) {
	accepted := LinkFacts{Open: true, Tunnels: true}
	dialed := LinkFacts{Open: true, Tunnels: true, Direct: true}
	translated := LinkFacts{Open: true, Tunnels: true, Mismatch: true}
	for _, c := range []struct {
		name           string
		peer           Peer
		facts          Facts
		packet, stream Kind
		triesDirect    bool
	}{
		{"flat network", Peer{}, Facts{}, Direct, Direct, true},
		{"linked", Peer{}, Facts{Link: accepted}, Direct, Direct, true},
		{"behind NAT", Peer{}, Facts{HasRelays: true, LiveRelays: true}, Relay, ReverseDial, true},
		{"behind NAT, dial failed", Peer{process: process{unreachable: true}}, Facts{HasRelays: true, LiveRelays: true}, Relay, ReverseDial, false},
		{"behind NAT, relays dead", Peer{}, Facts{HasRelays: true}, Direct, Direct, true},
		{"behind NAT, linked", Peer{}, Facts{HasRelays: true, Link: accepted}, Link, ReverseDial, true},
		{"behind the same NAT", Peer{}, Facts{HasRelays: true, LiveRelays: true, Link: dialed}, Direct, Direct, true},
		{"other source address", Peer{}, Facts{Link: translated}, Link, Direct, true},
		{"other source address, reached", Peer{process: process{dialOut: Reached}}, Facts{Link: translated}, Direct, Direct, true},
		{"dial-back failed", Peer{process: process{dialOut: Missed}}, Facts{Link: accepted}, Link, ReverseDial, false},
		{"dial-back failed, old version", Peer{process: process{dialOut: Missed}}, Facts{Link: LinkFacts{Open: true}}, Direct, Direct, true},
		{"cannot dial this node", Peer{DialIn: Missed}, Facts{Link: dialed}, Link, Direct, true},
		{"partial", Peer{}, Facts{Partial: true}, Gateway, Gateway, true},
		{"partial, dial failed", Peer{process: process{unreachable: true}}, Facts{Partial: true}, Gateway, Gateway, false},
		{"partial, linked", Peer{}, Facts{Partial: true, Link: dialed}, Link, Gateway, true},
	} {
		r := c.peer.Route(c.facts)
		packet, stream := r.ForPacket(c.facts.Partial), r.ForStream(true, c.facts.Partial)
		if packet != c.packet || stream != c.stream || r.TriesDirect() != c.triesDirect {
			t.Errorf("%s: got %d, %d, %v, want %d, %d, %v", c.name, packet, stream, r.TriesDirect(), c.packet, c.stream, c.triesDirect)
		}
	}
}

// What is known or later reported about one process does not apply to the next.
func TestFactsEndWithTheProcess(t *testing.T) {
	var p Peer
	report := func() {
		p.NoteStall(epoch, 1, false)
		p.SetDialOut(1, Missed)
		p.SetUnreachable(1, true)
		p.Verify(1, "a:1")
	}
	p.SetProcess(1)
	report()
	if p.Idle() || !p.Verified("a:1") {
		t.Errorf("nothing is recorded: %+v", p)
	}
	p.SetProcess(2)
	report()
	if !p.Idle() || p.Verified("a:1") {
		t.Errorf("after the restart: %+v", p)
	}
}

func TestChoiceOfAddress(t *testing.T) {
	const advertised, other, private = "203.0.113.1:1", "[2001:db8::1]:1", "10.0.0.1:1"
	var p Peer
	now := time.Unix(1e9, 0)
	for _, step := range []struct {
		name   string
		millis map[string]time.Duration
		want   string
	}{
		{"the advertised address is good enough", map[string]time.Duration{advertised: 30, other: 10}, ""},
		{"it loses packets", map[string]time.Duration{advertised: 1030, other: 10}, other},
		{"its recovery changes nothing", map[string]time.Duration{advertised: 10, other: 30}, other},
		{"a private address comes first", map[string]time.Duration{other: 10, private: 30}, private},
		{"unless it is far", map[string]time.Duration{advertised: 10, private: 300}, ""},
	} {
		var answers []Answer
		for addr, ms := range step.millis {
			answers = append(answers, Answer{netip.MustParseAddrPort(addr), ms * time.Millisecond})
		}
		if now = now.Add(maxTestInterval); p.StartAddressTest(now, false) {
			t.Fatalf("%s: a test starts without a failure", step.name)
		}
		if p.DoubtAddress(); !p.StartAddressTest(now, false) || p.StartAddressTest(now, false) {
			t.Fatalf("%s: a failure does not start exactly one test", step.name)
		}
		if p.FinishAddressTest(now, 0, advertised, answers); p.Address() != step.want {
			t.Errorf("%s: chose %q, want %q", step.name, p.Address(), step.want)
		}
	}
}

// If UDP is blocked, every ping casts doubt on an address that every test confirms.
func TestConfirmedAddressIsTestedLessOften(t *testing.T) {
	var p Peer
	at, now := netip.MustParseAddrPort("203.0.113.1:1"), time.Unix(1e9, 0)
	failFor := func(d time.Duration) (tests int) {
		for end := now.Add(d); now.Before(end); now = now.Add(time.Second) {
			if p.DoubtAddress(); p.StartAddressTest(now, false) {
				p.FinishAddressTest(now, 0, at.String(), []Answer{{at, time.Millisecond}})
				tests++
			}
		}
		return tests
	}
	if tests := failFor(10 * maxTestInterval); tests > 15 {
		t.Errorf("%d tests in %v", tests, 10*maxTestInterval)
	}
	now = now.Add(3 * maxTestInterval)
	if tests := failFor(2 * minTestInterval); tests != 2 {
		t.Errorf("after a quiet period, failures start %d tests, want 2", tests)
	}
}
