package mesh

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshkv/meshkv/gossip/mesh/internal/detour"
	"github.com/meshkv/meshkv/gossip/mesh/internal/gateways"
	"github.com/meshkv/meshkv/gossip/mesh/internal/relays"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/trust"
)

// connect lets all traffic pass between the named hosts.
func (c *cluster) connect(hosts ...string) {
	for _, from := range hosts {
		for _, to := range hosts {
			c.net.Unblock(testnet.Route{From: from, To: to})
		}
	}
}

// dialOut lets a host open streams to the given peers, which cannot dial it.
func (c *cluster) dialOut(host string, peers ...string) {
	for _, peer := range peers {
		c.net.Unblock(testnet.Route{From: host, To: peer, Traffic: testnet.Requests | testnet.Packets})
		c.net.Unblock(testnet.Route{From: peer, To: host, Traffic: testnet.Replies})
	}
}

// reaches waits until n can open a stream to each of the other nodes.
func (n *node) reaches(others ...*node) {
	n.t.Helper()
	for _, o := range others {
		for start := time.Now(); o != n; time.Sleep(time.Second) {
			conn, err := n.DialAPI(n.t.Context(), o.self.name)
			if err == nil {
				conn.Close()
				break
			}
			if time.Since(start) > waitTimeout {
				for _, o := range others {
					o.Mesh.mu.Lock()
					n.t.Logf("%s: gateways %v, relays %v", o.self.name, o.roster.search.Gateways(), o.roster.relays.Published())
					o.Mesh.mu.Unlock()
				}
				n.t.Fatalf("%s: %v", n.self.name, err)
			}
		}
	}
}

// stalledPeers returns the peers whose connections have hung recently.
func (n *node) stalledPeers() (names []string) {
	n.Mesh.mu.Lock()
	defer n.Mesh.mu.Unlock()
	for _, rec := range n.roster.order {
		if rec.path.Stalled() {
			names = append(names, rec.member.Name)
		}
	}
	return names
}

// partialMembers returns the members that n lists as partially connected.
func (n *node) partialMembers() (names []string) {
	for _, m := range n.Members() {
		if m.Partial {
			names = append(names, m.Name)
		}
	}
	return names
}

// In networks that are not flat, all nodes have links and streams to each other, no node
// is reported as failed, and a crash is detected. Once the network is flat, no node uses
// a gateway.
func TestGateways(t *testing.T) {
	t.Parallel()
	threeSites := func(c *cluster) {
		c.connect("gw", "in1", "in2", "in3")
		c.connect("gw", "pub")
		c.connect("lan1", "lan2")
		c.dialOut("lan1", "gw", "pub")
		c.dialOut("lan2", "gw", "pub")
	}
	threeSitesJoins := [][2]string{{"gw", ""}, {"in1", "gw"}, {"in2", "in1"}, {"pub", "gw"}, {"lan1", "pub"}, {"lan2", "gw"}, {"in3", "gw"}}
	for _, tc := range []struct {
		name    string
		secured bool
		wire    func(c *cluster)
		joins   [][2]string // each node and its seed, in the order of their starts
		pause   time.Duration
	}{
		{"three sites", false, threeSites, threeSitesJoins, 0},
		{"three sites, secured and one by one", true, threeSites, threeSitesJoins, 15 * time.Second},
		{"three sites, secured and far apart", true, func(c *cluster) {
			threeSites(c)
			for _, pair := range [][2]string{{"pub", "gw"}, {"lan1", "gw"}, {"lan2", "gw"}, {"lan1", "pub"}, {"lan2", "pub"}} {
				c.net.SetDelay(testnet.Route{From: pair[0], To: pair[1]}, 160*time.Millisecond)
				c.net.SetDelay(testnet.Route{From: pair[1], To: pair[0]}, 160*time.Millisecond)
			}
		}, threeSitesJoins, 15 * time.Second},
		{"three gateways", false, func(c *cluster) {
			c.connect("gw1", "a1", "a2")
			c.connect("gw2", "b1")
			c.connect("gw3", "c1", "c2")
			c.connect("gw1", "gw2", "gw3")
		}, [][2]string{{"gw2", ""}, {"b1", "gw2"}, {"gw1", "gw2"}, {"a1", "gw1"}, {"gw3", "gw1"}, {"c1", "gw3"}, {"a2", "gw1"}, {"c2", "gw3"}}, 15 * time.Second},
		{"two gateways", false, func(c *cluster) {
			c.connect("gw1", "a1", "a2")
			c.connect("gw2", "b1", "b2")
			c.connect("gw1", "gw2")
		}, [][2]string{{"gw2", ""}, {"b1", "gw2"}, {"b2", "gw2"}, {"gw1", "gw2"}, {"a1", "gw1"}, {"a2", "gw1"}}, 15 * time.Second},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if tc.name == "three sites, secured and one by one" || tc.name == "two gateways" {
				tier.RequireFull(t)
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSecuredCluster(t)
				c.net.Block(testnet.Route{})
				c.net.SetDelay(testnet.Route{}, 20*time.Millisecond)
				tc.wire(c.cluster)
				var nodes []*node
				seeds := make(map[string][]string)
				for i, join := range tc.joins {
					n := c.start(join[0], incNow(i), func(cfg *Config) {
						if tc.secured {
							cfg.Security = c.vault(trust.Member, cfg.Name)
						}
					}, seeds[join[1]]...)
					nodes, seeds[join[0]] = append(nodes, n), []string{n.Addr()}
					time.Sleep(tc.pause)
				}
				waitFullMesh(time.Minute, nodes...)
				// Nodes that all start at once may not find their routes before the first suspicion
				// times out.
				atStart := failures(nodes)
				t.Logf("%d reports of failures while the nodes started", atStart)
				// The test network translates no addresses, so the LAN looks like a firewall, which is reported.
				onLAN := func(name string) bool { return strings.HasPrefix(name, "lan") }
				time.Sleep(tier.Size(time.Minute, 10*time.Minute) - waitTimeout)
				for range waitTimeout / time.Second {
					time.Sleep(time.Second)
					for _, n := range nodes {
						if stalled := slices.DeleteFunc(n.stalledPeers(), onLAN); len(stalled) > 0 && !onLAN(n.self.name) {
							t.Fatalf("%s has seen connections to %v hang", n.self.name, stalled)
						}
					}
				}
				waitFullMesh(0, nodes...)
				for _, n := range nodes {
					n.reaches(nodes...)
					warned := slices.DeleteFunc(slices.Concat(n.NotReachedBy(), n.Silent(), n.WithoutUDP(), n.Stalling()), onLAN)
					if len(warned) > 0 && !onLAN(n.self.name) {
						t.Errorf("%s warns of %v: not reached by %v, silent %v, without UDP %v, stalling %v", n.self.name, warned, n.NotReachedBy(), n.Silent(), n.WithoutUDP(), n.Stalling())
					}
				}
				if count := failures(nodes) - atStart; count > 0 {
					t.Errorf("%d reports that a healthy node has failed", count)
				}

				last, nodes := nodes[len(nodes)-1], nodes[:len(nodes)-1]
				last.kill()
				for _, n := range nodes {
					n.sees(waitTimeout, StatusFailed, last.self.name)
				}
				c.net.Heal()
				for _, n := range nodes {
					n.until("no gateways", 3*time.Minute, func() bool {
						return !slices.ContainsFunc(n.partialMembers(), func(name string) bool { return name != last.self.name })
					})
				}
				waitFullMesh(waitTimeout, nodes...)
			})
		})
	}
}

// A node that loses all but two peers starts to use them as gateways, and carries on when
// one of them loses power.
func TestGatewaysAfterAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(7, nil)
		waitFullMesh(waitTimeout, nodes...)
		outside := nodes[6]
		c.restrict(nameOf(6), nameOf(0), nameOf(1))
		time.Sleep(gateways.OutageDelay + waitTimeout)
		waitFullMesh(waitTimeout, nodes...)
		if m := nodes[3].Members()[6]; !m.Partial || !slices.Equal(m.Via, []string{nameOf(0), nameOf(1)}) {
			t.Errorf("the node is listed as %+v", m)
		}
		c.net.Isolate(nameOf(0))
		time.Sleep(waitTimeout)
		waitFullMesh(waitTimeout, nodes[1:]...)
		outside.reaches(nodes[1:]...)
		if count := failures(nodes[1:6], nameOf(0), nameOf(6)); count > 0 {
			t.Errorf("%d reports that a healthy node has failed", count)
		}
	})
}

// A node replaces its only gateway promptly, however far its searches have backed off.
func TestDeadGatewayIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		nodes := c.form(6, nil)
		c.restrict("out", nameOf(0))
		out := c.start("out", incNow(9), nil, nodes[0].Addr())
		out.until("the longest backoff", 2*time.Minute, func() bool {
			out.Mesh.mu.Lock()
			defer out.Mesh.mu.Unlock()
			return time.Until(out.roster.search.Next()) > waitTimeout
		})
		c.restrict("out", nameOf(0), nameOf(1))
		nodes[0].kill()
		nodes[2].until("the new gateway", waitTimeout/2, func() bool {
			m, _ := nodes[2].Member("out")
			return slices.Equal(m.Via, []string{nameOf(1)})
		})
	})
}

// A gateway serves only members, and connects them only to members.
func TestGatewayIsNoOpenRelay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b, _ := c.startTrio(nil)
		// This member advertises the address of a service that is not a node.
		service := must(c.net.Host("service").ListenTCP(":80"))
		defer service.Close()
		go func() {
			for conn, err := service.Accept(); err == nil; conn, err = service.Accept() {
				conn.Close()
			}
		}()
		c.start("e", 14, func(cfg *Config) { cfg.Advertise = service.Addr().String() }, a.Addr())
		a.sees(waitTimeout, StatusAlive, "e")

		for name, want := range map[string]error{"d": nil, "e": detour.ErrGateway, "unknown": detour.ErrGateway} {
			conn, _, err := b.dialThrough(t.Context(), gatewayRoute{name: "a", addr: a.Addr()}, anyRoute(name))
			if !errors.Is(err, want) {
				t.Errorf("stream to %s: got %v, want %v", name, err, want)
			}
			if err == nil {
				conn.Close()
			}
		}

		conn := c.dial(a.Addr())
		must(conn.Write(appendHelloKind(nil, kindGateway, hello{cluster: "test", name: "stranger", inc: 15, addr: "127.0.0.1:1"})))
		var refused *refusedError
		if _, err := readHello(conn); !errors.As(err, &refused) || refused.code != refusedNotMember {
			t.Errorf("stream from a stranger: got %v, want a refusal", err)
		}

		packet := func(to string, payload ...byte) []byte {
			return append(append(binary.BigEndian.AppendUint64([]byte{magicByte, packetGateway}, relays.ID(to)), 0), payload...)
		}
		before := a.Stats()
		c.send(a.Addr(), packet("d", pingMessage, 1)) // not on a link
		a.passPacket(packet("unknown", pingMessage, 1))
		a.passPacket(packet("d", []byte("GET / HTTP/1.0")...))
		time.Sleep(2 * latency)
		if s := a.Stats(); s.PacketsOurs != before.PacketsOurs+1 || s.PacketsStranded < before.PacketsStranded+2 {
			t.Errorf("not all packets were dropped: before %+v, after %+v", before, s)
		}
	})
}

// A node forwards an enrollment only as TLS, and only to a server.
func TestForwardedEnrollment(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		server := c.run(trust.Server, "s", 11, func(cfg *Config) { cfg.Roles = []string{serverRole} })
		a := c.run(trust.Member, "a", 12, nil, server.Addr())
		b := c.run(trust.Member, "b", 13, nil, server.Addr())
		waitFullMesh(waitTimeout, server, a, b)
		for _, tc := range []struct {
			name, to string
			first    byte
			want     int64
		}{
			{"not a member", c.outsider().Addr(80), tlsRecord, 0},
			{"not a server", b.Addr(), tlsRecord, 0},
			{"plaintext", server.Addr(), magicByte, 0},
			{"TLS to a server", server.Addr(), tlsRecord, 1},
		} {
			conn := c.dial(a.Addr())
			if err := RequestForwarding(conn, tc.to); err != nil {
				t.Fatal(err)
			}
			must(conn.Write([]byte{tc.first}))
			if _, err := io.Copy(io.Discard, conn); err != nil {
				t.Errorf("%s: the connection was not closed: %v", tc.name, err)
			}
			if got := a.Stats().Relayed; got != tc.want {
				t.Errorf("%s: %d streams forwarded, want %d", tc.name, got, tc.want)
			}
		}
	})
}

// A server can tell which enrollments come from another node's address. One client cannot
// use up the slots of that address, or keep a slot after the server has closed.
func TestForwardedEnrollmentAtServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t)
		forwarded := make(chan bool, maxEnrollments)
		server := c.run(trust.Server, "s", 11, func(cfg *Config) {
			cfg.Roles = []string{serverRole}
			cfg.Joining = func(ctx context.Context, conn *tls.Conn) {
				forwarded <- IsForwarded(ctx)
				conn.SetDeadline(time.Now().Add(5 * time.Second))
				io.Copy(io.Discard, conn)
			}
		})
		a := c.run(trust.Member, "a", 12, nil, server.Addr())
		b := c.run(trust.Member, "b", 13, nil, server.Addr())
		waitFullMesh(waitTimeout, server, a, b)
		token := must(c.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
		enroll := func(what string, conn net.Conn, want bool) {
			t.Helper()
			t.Cleanup(func() { conn.Close() })
			err := tls.Client(conn, token.Dial(time.Now)).Handshake()
			select {
			case got := <-forwarded:
				if got != want {
					t.Errorf("%s: IsForwarded = %v", what, got)
				}
			case <-time.After(time.Second):
				t.Errorf("%s: not served: %v", what, err)
			}
		}
		throughA := func() net.Conn {
			conn := c.dial(a.Addr())
			_ = RequestForwarding(conn, server.Addr()) // if it fails, so does the handshake
			return conn
		}

		enroll("direct", c.dial(server.Addr()), false)
		for range maxForwardedPerSource {
			enroll("forwarded", throughA(), true)
		}
		if tls.Client(throughA(), token.Dial(time.Now)).Handshake() == nil {
			t.Fatal("the node forwarded more enrollments from one address than its limit")
		}
		conn, _, err := b.dialThrough(t.Context(), gatewayRoute{name: "a", addr: a.Addr()}, anyRoute("s"))
		if err != nil {
			t.Fatal(err)
		}
		enroll("renewal through a gateway", conn, true)
		time.Sleep(6 * time.Second) // the server closes its ends, and the client does not
		enroll("after the server has closed", throughA(), true)
	})
}

// Secured streams pass one or two gateways even if every leg is intercontinental.
func TestDistantGateways(t *testing.T) {
	t.Parallel()
	for _, rtt := range []time.Duration{260 * time.Millisecond, 500 * time.Millisecond} {
		for _, chain := range [][]string{{"s", "gw", "a"}, {"s", "gw1", "gw2", "a"}} {
			t.Run(fmt.Sprint(chain, rtt), func(t *testing.T) {
				if rtt < 500*time.Millisecond {
					tier.RequireFull(t)
				}
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					c := newSecuredCluster(t)
					c.net.Block(testnet.Route{})
					c.net.SetDelay(testnet.Route{}, rtt/2)
					s := c.run(trust.Server, "s", incNow(0), func(cfg *Config) {
						cfg.Roles, cfg.Joining = []string{serverRole}, func(context.Context, *tls.Conn) {}
					})
					nodes := []*node{s}
					for i, name := range chain[1:] {
						c.connect(chain[i], name)
						nodes = append(nodes, c.run(trust.Member, name, incNow(i+1), nil, nodes[i].Addr()))
						time.Sleep(waitTimeout)
					}
					waitFullMesh(2*time.Minute, nodes...)
					time.Sleep(time.Minute)
					for _, n := range nodes {
						for _, o := range slices.DeleteFunc(slices.Clone(nodes), func(o *node) bool { return o == n }) {
							if conn, err := n.DialAPI(t.Context(), o.self.name); err != nil {
								t.Errorf("from %s: %v", n.self.name, err)
							} else {
								conn.Close()
							}
						}
					}
					c.connect("outsider", "a")
					conn := c.dial(nodes[len(nodes)-1].Addr())
					token := must(c.authority.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now()))
					if err := errors.Join(RequestForwarding(conn, s.Addr()), tls.Client(conn, token.Dial(time.Now)).Handshake()); err != nil {
						t.Errorf("forwarded enrollment: %v", err)
					}
				})
			})
		}
	}
}

// A neighbor on the same LAN confirms a node's address before the node meets the members
// that cannot dial it.
func TestAddressConfirmedOnlyFromTheLAN(t *testing.T) {
	scenario(t, func(t *testing.T, c *cluster) {
		gw, inside, pub, neighbor, lan := nameOf(0), nameOf(1), nameOf(2), nameOf(3), nameOf(4)
		c.net.Block(testnet.Route{})
		c.connect(gw, inside)
		c.connect(gw, pub)
		c.connect(neighbor, lan)
		var nodes []*node
		for i, seed := range []int{0, 0, 0, 0, 3} {
			nodes = append(nodes, c.startAt(i, incNow(i), meshPort, nil, c.addrOf(seed, meshPort)))
		}
		time.Sleep(waitTimeout)
		c.dialOut(neighbor, gw, pub)
		c.dialOut(lan, gw, pub)
		time.Sleep(time.Minute)
		waitFullMesh(time.Minute, nodes...)
	})
}
