package paths

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/meshkv/meshkv/internal/base/backoff"
)

// The interval between two tests of a peer's addresses doubles while failures continue and the choice stays.
const minTestInterval, maxTestInterval = 2 * time.Second, 30 * time.Second

// addresses is the choice among the addresses of one process.
type addresses struct {
	chosen          string // empty for the advertised address
	failed          bool   // a dial or ping has failed since the last test
	tested, testing bool
	next            time.Time
	interval        time.Duration
}

// An Answer is an address at which a peer has completed a handshake, and how long that took. A
// lost packet shows as the delay of its retransmission.
type Answer struct {
	Addr netip.AddrPort
	Took time.Duration
}

// Address returns the address to use in place of the advertised one, or "".
func (p *Peer) Address() string { return p.process.addresses.chosen }

// DoubtAddress records that a dial or ping of a peer with several addresses has failed.
func (p *Peer) DoubtAddress() { p.process.addresses.failed = true }

// StartAddressTest reports whether the caller should now try all addresses of the peer, and then
// call FinishAddressTest. A test follows a failure. If promising is true, one also precedes it.
func (p *Peer) StartAddressTest(now time.Time, promising bool) bool {
	a := &p.process.addresses
	needed := a.failed || promising && !a.tested
	if !needed || a.testing || now.Before(a.next) {
		return false
	}
	a.testing = true
	return true
}

// FinishAddressTest chooses among the addresses at which the process inc has answered. Of those
// that are not clearly slower than the fastest, it prefers a private one, then the one in use,
// and then the advertised one.
func (p *Peer) FinishAddressTest(now time.Time, inc uint64, advertised string, answers []Answer) {
	if inc != p.process.inc {
		return
	}
	old := p.process.addresses
	a := addresses{tested: true, interval: minTestInterval}
	if len(answers) > 0 {
		fastest := slices.MinFunc(answers, func(x, y Answer) int { return cmp.Compare(x.Took, y.Took) }).Took
		rank := func(x Answer) []bool {
			return []bool{!clearlySlower(x.Took, fastest), x.Addr.Addr().IsPrivate(), x.Addr.String() == old.chosen, x.Addr.String() == advertised}
		}
		best := slices.MinFunc(answers, func(x, y Answer) int {
			return cmp.Or(slices.CompareFunc(rank(x), rank(y), trueFirst), cmp.Compare(x.Took, y.Took))
		})
		if best.Addr.String() != advertised {
			a.chosen = best.Addr.String()
		}
	}
	if a.chosen != old.chosen {
		p.process.verified, p.process.unreachable = "", false // these were about the previous address
	} else if now.Sub(old.next) < maxTestInterval {
		a.interval = backoff.Next(old.interval, minTestInterval, maxTestInterval)
	}
	a.next = now.Add(a.interval)
	p.process.addresses = a
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// clearlySlower reports whether a exceeds b by more than noise could explain.
func clearlySlower(a, b time.Duration) bool { return a > 2*b+50*time.Millisecond }

// Nearest divides the candidates for a relay into those that are about as near as the nearest, and
// the others. distance returns the shortest round trip to one, or 0 if that is unknown. A relay
// in use counts as half as distant, so that the choice does not flap.
func Nearest(candidates, inUse []string, distance func(name string) time.Duration) (near, far []string) {
	var least time.Duration
	for _, name := range candidates {
		if d := distance(name); d > 0 {
			least = min(cmp.Or(least, d), d)
		}
	}
	for _, name := range candidates {
		d := distance(name)
		if slices.Contains(inUse, name) {
			d /= 2
		}
		if clearlySlower(d, least) {
			far = append(far, name)
		} else {
			near = append(near, name)
		}
	}
	return near, far
}

// avoidRendezvous is how long a relay is passed over after a peer has failed to come there.
const avoidRendezvous = time.Minute

// MissedRendezvous records that a reverse dial of the peer through the relay has failed.
func (p *Peer) MissedRendezvous(now time.Time, relay string) {
	maps.DeleteFunc(p.missed, func(_ string, at time.Time) bool { return now.Sub(at) >= avoidRendezvous })
	if p.missed == nil {
		p.missed = map[string]time.Time{}
	}
	p.missed[relay] = now
}

// Rendezvous returns the relays at which no reverse dial of the peer has failed lately. If there is
// none, it returns the one whose failure is the oldest. relays must not be empty.
func (p *Peer) Rendezvous(now time.Time, relays []string) []string {
	missed := func(relay string) bool { return now.Sub(p.missed[relay]) < avoidRendezvous }
	if untried := slices.DeleteFunc(slices.Clone(relays), missed); len(untried) > 0 {
		return untried
	}
	return []string{slices.MinFunc(relays, func(a, b string) int { return p.missed[a].Compare(p.missed[b]) })}
}
