package mesh

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/crdt"
	"github.com/meshkv/meshkv/gossip/mesh/internal/liveness"
	"github.com/meshkv/meshkv/gossip/overlay"
	"github.com/meshkv/meshkv/trust"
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

// A seed that keeps refuting its failure shows that the mass start has not ended.
func TestSlowMassStartExtendsWarmup(t *testing.T) {
	r := warmingRoster()
	for age := 20 * time.Second; age <= liveness.MaxWarmup; age += 20 * time.Second {
		now, want := epoch.Add(age), "x suspect 1"
		if age == liveness.MaxWarmup {
			want = "x failed 1"
		}
		r.updateMember(now, member("x", 1, StatusFailed))
		expect(t, fmt.Sprint("after ", age), drain(r), []string{want})
		r.updateMember(now, member("x", 1, StatusAlive))
		drain(r)
	}
}

// warmingRoster returns the roster of a node that has started at epoch, in a large cluster whose seed is x.
func warmingRoster() *roster {
	x := member("x", 1, StatusAlive)
	x.Addr = "10.0.0.1:1"
	r := testRoster("m", uint64(crdt.NewInc(epoch.UnixMilli(), 1)), x.Addr)
	r.setWant(nil)
	r.updateMember(epoch, x)
	for i := range overlay.MaxComplete {
		r.updateMember(epoch, member(fmt.Sprint("n", i), 1, StatusAlive))
	}
	r.tick(epoch, 0)
	drain(r)
	return r
}

func TestSeedIsNotDialedWhileItMayRefute(t *testing.T) {
	r := warmingRoster()
	x := r.records["x"].member
	x.Status = StatusFailed
	r.updateMember(epoch, x)
	for _, after := range []time.Duration{liveness.MaxFailureDelay - time.Second, liveness.MaxFailureDelay} {
		now := epoch.Add(after)
		r.tick(now, 0)
		if due := !r.seedSatisfied(now, r.seeds[0]); due != (after == liveness.MaxFailureDelay) {
			t.Errorf("after %v, a dial is due: %t", after, due)
		}
	}
}

// A secured seed that needs longer than Timings.DialTimeout for a handshake still admits the first dial.
func TestDialerWaitsForHandshakeOfBusySeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		seed := c.run(trust.Server, "a", 1, func(cfg *Config) { cfg.Network = slowAccepts{cfg.Network} })
		b := c.run(trust.Member, "b", 2, nil, seed.Addr())
		b.sees(waitTimeout, StatusAlive, "a")
		wantAtMost(t, "failed dials", b.Stats().DialFailures, 0)
	})
}

// slowAccepts is a network whose listeners need 2 s for each connection.
type slowAccepts struct{ Network }

func (n slowAccepts) ListenTCP(addr string) (net.Listener, error) {
	l, err := n.Network.ListenTCP(addr)
	return delayedListener{l}, err
}

type delayedListener struct{ net.Listener }

func (l delayedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		time.Sleep(2 * time.Second)
	}
	return conn, err
}

func TestStarvedSeedLimitsHandshakes(t *testing.T) {
	const dials = 20
	for starved, want := range map[bool]int64{false: 0, true: dials - 2*maxHandshakes} {
		synctest.Test(t, func(t *testing.T) {
			c := newSecuredCluster(t)
			seed := c.run(trust.Server, "a", 1, nil)
			if starved {
				seed.Mesh.mu.Lock()
				seed.roster.monitor.TimerFired(time.Now().Add(-time.Second), time.Now())
				seed.Mesh.mu.Unlock()
			}
			time.Sleep(time.Second)
			var conns []net.Conn
			for range dials {
				conn := c.dial(seed.Addr())
				conn.SetDeadline(time.Now().Add(2 * handshakeWait))
				must(conn.Write([]byte{tlsRecord}))
				conns = append(conns, conn)
			}
			var reads sync.WaitGroup
			for _, conn := range conns {
				reads.Go(func() {
					if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
						t.Errorf("got %v, after which a permissive dialer would try plaintext", err)
					}
				})
			}
			reads.Wait()
			if got := seed.Stats().StreamsOverLimit; got != want {
				t.Errorf("starved %t: %d of %d handshakes were rejected, want %d", starved, got, dials, want)
			}
		})
	}
}
