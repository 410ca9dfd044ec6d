package containernet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/refusal"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
)

// A fakeWireGuard is the device of a fakeKernel. Every peer answers at once.
type fakeWireGuard struct{ *fakeKernel }

func (fakeWireGuard) Listen(wireguard.Key, int) error { return nil }
func (fakeWireGuard) LastError() string               { return "" }

func (k fakeWireGuard) Peers() (peers []wireguard.Peer, err error) {
	k.with(func() {
		for _, p := range k.peers {
			p.Received++
			peers = append(peers, *p)
		}
	})
	return peers, nil
}

func (k fakeWireGuard) Apply(plan wireguard.Plan) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.peers == nil {
		return errNoTunnel
	}
	for _, c := range plan.Changes {
		if k.peers[c.Key] == nil {
			k.peers[c.Key] = &wireguard.Peer{Key: c.Key, Established: true, Endpoint: c.Endpoint}
		}
		for key, p := range k.peers {
			p.Subnets = slices.DeleteFunc(slices.Clone(p.Subnets), func(s netip.Prefix) bool { return slices.Contains(c.Subnets, s) || c.Replace && key == c.Key })
		}
		if k.peers[c.Key].Subnets = append(k.peers[c.Key].Subnets, c.Subnets...); c.Remove {
			delete(k.peers, c.Key)
		}
	}
	return nil
}

func (h *testHost) record() Host {
	s, _ := LoadState(h.options.Dir)
	return s.Host
}

// peersAre checks that the host's device has exactly the keys and subnets on the others' disks.
func (h *testHost) peersAre(others ...*testHost) error {
	have, want := map[wireguard.Key]string{}, map[wireguard.Key]string{}
	for _, other := range others {
		if r := other.record(); r.WireGuard == nil {
			return fmt.Errorf("%s does not use WireGuard", other.Name())
		} else if other != h {
			want[r.WireGuard.Key] = fmt.Sprint([]netip.Prefix{r.Subnet})
		}
	}
	peers, _ := fakeWireGuard{h.kernel}.Peers()
	for _, p := range peers {
		have[p.Key] = fmt.Sprint(p.Subnets)
	}
	if !maps.Equal(have, want) {
		return fmt.Errorf("%s has the peers %v, want %v", h.Name(), slices.Collect(maps.Values(have)), slices.Collect(maps.Values(want)))
	}
	return nil
}

func awaitPeers(t *testing.T, hosts ...*testHost) (took time.Duration) {
	t.Helper()
	for _, h := range hosts {
		took += nodetest.AwaitNil(t, func() error { return h.peersAre(hosts...) })
	}
	return took
}

// newWireGuardHosts starts a secured cluster, in which all hosts but the server have joined.
func newWireGuardHosts(t *testing.T, c *nodetest.Cluster, agents int) (server *testHost, hosts []*testHost) {
	hosts = newHosts(t, c, nodetest.Shape{Servers: 1, Agents: agents, Secured: true})
	must(t, Init(t.Context(), hosts[0].Node, testNetwork, &Tunnel{Kind: WireGuard}))
	for _, h := range hosts[1:] {
		h.join()
	}
	awaitPeers(t, hosts[1:]...)
	nodetest.Settle(2 * time.Second) // the hosts announce their links, and the agents write them to disk
	return hosts[0], hosts[1:]
}

// putRecord writes a record through h's agent, which signs it as its own.
func (h *testHost) putRecord(r Host) {
	if r.WireGuard != nil {
		must(h.t, (&daemon{Options: h.options}).ask(h.t.Context(), client.OpAttest, r.statement(), &r.Attestation))
	}
	value, err := json.Marshal(r)
	must(h.t, err)
	ks, err := h.Node.Keyspace(h.t.Context(), HostsKeyspace)
	must(h.t, err)
	_, err = ks.Put(h.t.Context(), hostPrefix+r.Name, value, nil)
	must(h.t, err)
}

func TestMemberAnnouncesOnlyItself(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		liar, hosts := newWireGuardHosts(t, c, 3)
		victim, idle := hosts[0], hosts[1]
		idle.kill() // so that it does not correct its record
		for what, forge := range map[string]func(*Host){
			"another host's key":       func(r *Host) { *r = idle.record(); r.WireGuard.Key[0]++ },
			"another host's tunnel":    func(r *Host) { *r = idle.record(); r.WireGuard = nil },
			"a name that is no member": func(r *Host) { r.Name, r.Subnet = "unknown", netip.MustParsePrefix("10.42.9.0/24") },
			"another host's subnet":    func(r *Host) { r.Name, r.Token = liar.Name(), 1<<60 },
			"a new subnet for a host":  func(r *Host) { r.Subnet, r.Token = netip.MustParsePrefix("10.42.9.0/24"), 1<<60 },
			"a copied key": func(r *Host) {
				r.Name, r.Subnet, r.Token, r.WireGuard = liar.Name(), netip.MustParsePrefix("10.42.9.0/24"), 1<<60, victim.record().WireGuard
			},
		} {
			r := victim.record()
			r.WireGuard.Key[1]++
			forge(&r)
			liar.putRecord(r)
			nodetest.Settle(2 * time.Second)
			if err := errors.Join(victim.peersAre(hosts...), hosts[2].peersAre(hosts...)); err != nil || wait.Closed(victim.done) {
				t.Fatalf("after a member announced %s: %v; the victim's daemon has stopped: %v", what, err, wait.Closed(victim.done))
			}
		}
		admin := liar.Client(&client.DialOptions{AccessToken: liar.token})
		if _, err := admin.Call(t.Context(), &client.Call{Op: client.OpAttest, Key: "x"}); !errors.Is(err, client.ErrDenied) {
			t.Errorf("a client that asks for a node's signature gets %v, want ErrDenied", err)
		}
	})
}

func TestRevokedHostIsCutOff(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, hosts := newWireGuardHosts(t, c, 3)
		a, b, revoked := hosts[0], hosts[1], hosts[2]
		must(t, server.Client(&client.DialOptions{AccessToken: server.token}).RevokeNode(t.Context(), revoked.Name()))
		if took := awaitPeers(t, a, b); took > time.Second {
			t.Errorf("the revocation took %v", took)
		}

		// It lasts without a server, and a reboot restores the peers without an agent.
		server.Crash()
		nodetest.Settle(time.Second)
		a.powerOff()
		a.runDaemon()
		awaitPeers(t, a, b)
		a.Start()
		nodetest.Settle(10 * time.Second)
		must(t, a.peersAre(a, b))
	})
}

func TestRemovedHostIsCutOff(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, hosts := newWireGuardHosts(t, c, 4)
		a, b, gone, leaver := hosts[0], hosts[1], hosts[2], hosts[3]
		subnet := leaver.subnet()
		must(t, leaver.leave())
		awaitPeers(t, a, b, gone)
		if left, _ := os.ReadDir(leaver.options.Dir); len(left) > 0 {
			t.Errorf("after leaving, the host still has %v", left)
		}
		if got := server.join(); got != subnet {
			t.Fatalf("the next host got %v, want the freed %v", got, subnet)
		}
		awaitPeers(t, a, b, gone, server)

		gone.powerOff()
		server.Crash()
		nodetest.AwaitNil(t, func() error {
			if err := a.Node.ForceLeave(t.Context(), gone.Name()); err == nil || !strings.Contains(err.Error(), "was not freed") {
				return fmt.Errorf("force-leave without a quorum = %v, want an error about the subnet", err)
			}
			return errors.Join(a.peersAre(a, b, server), b.peersAre(a, b, server))
		})
		gone.run() // it returns, and is a member again
		awaitPeers(t, a, b, gone, server)
	})
}

func TestSwitchTunnel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		a, b, old := hosts[0], hosts[1], hosts[2]
		for _, h := range hosts {
			h.join()
		}
		awaitAgreement(t, hosts...)
		old.kill()
		released := old.record()
		released.Local, released.Interface = netip.Prefix{}, ""
		old.putRecord(released)
		nodetest.Settle(time.Second)
		switchTo := func(kind string) error { return Init(t.Context(), a.Node, testNetwork, &Tunnel{Kind: kind}) }
		if err := switchTo(WireGuard); !errors.Is(err, client.ErrConflict) || !strings.Contains(err.Error(), "WireGuard: a2;") {
			t.Fatalf("switching with a host of version 0.3 = %v, want a refusal that names it", err)
		}
		format := func() (s State) {
			text, err := os.ReadFile(filepath.Join(a.options.Dir, stateFile))
			must(t, errors.Join(err, json.Unmarshal(text, &s)))
			return s
		}
		if got := format().Format; got != 1 {
			t.Errorf("a host with VXLAN writes format %d, which version 0.3 cannot read", got)
		}

		old.run()
		nodetest.Settle(time.Second)
		old.kill()                                                // it is slow to follow, so the others keep their VXLAN routes to it for a while
		a.kernel.with(func() { a.kernel.delay = repairInterval }) // so that the switch starts during a repair
		wait.Notify(a.runtime.kernelEvents)
		nodetest.Settle(2 * eventDelay)
		must(t, switchTo(WireGuard))
		nodetest.Settle(time.Second)
		a.kernel.with(func() { a.kernel.delay = 0 })
		nodetest.Settle(3 * repairInterval)
		must(t, errors.Join(a.peersAre(a, b), a.routesTo(old), b.routesTo(old)))
		a.kernel.with(func() {
			if a.kernel.dropped != 1 || len(a.kernel.sources) != 2 {
				t.Errorf("during the switch, %d VXLAN routes were dropped and %v are accepted; want 1 and both peers", a.kernel.dropped, a.kernel.sources)
			}
		})
		old.run()
		awaitPeers(t, hosts...)
		must(t, switchTo("")) // a repeated "net init" is no downgrade
		nodetest.Settle(switchGrace + repairInterval)
		if _, err := a.kernel.Tables(); err != errNoTunnel || format().Format != 2 || a.record().MTU != 1420 {
			t.Errorf("after the switch, reading the VXLAN device gives %v, and the state is %+v", err, format())
		}

		must(t, switchTo(VXLAN))
		awaitAgreement(t, hosts...)
	})
}

func TestTunnelFollowsTheAddress(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		a, b := hosts[0], hosts[1]
		a.join()
		b.join()
		b.kernel.with(func() { b.kernel.addr = b.kernel.addr.Next() })
		awaitAgreement(t, hosts...)
		a.kernel.with(func() {
			if !slices.Equal(a.kernel.sources, []netip.Addr{b.kernel.addr}) {
				t.Errorf("VXLAN is accepted from %v, want only the peer's new address", a.kernel.sources)
			}
		})
	})
}

func TestRebootWithoutAgent(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		h := hosts[1]
		hosts[0].join()
		h.join()
		awaitAgreement(t, hosts...)
		h.powerOff()
		serving := make(chan struct{})
		h.options.ServeDNS = func(ctx context.Context, _ Host, _ *Askers, _ func()) error { close(serving); <-ctx.Done(); return nil }
		h.runDaemon()
		nodetest.AwaitNil(t, func() error { return h.routesTo(hosts...) })
		<-serving
	})
}

func TestUpgradedHostAcceptsAnySource(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := newHosts(t, c, nodetest.Shape{Servers: 1})[0]
		restart := func(what string, want bool) {
			h.join()
			nodetest.Settle(time.Second)
			if h.kill(); h.record().AnySource != want {
				t.Errorf("%s: AnySource = %v", what, !want)
			}
		}
		restart("a new host", false)
		released, err := LoadState(h.options.Dir)
		released.Host.Local, released.Host.Interface = netip.Prefix{}, ""
		must(t, errors.Join(err, released.save(h.options.Dir)))
		restart("the upgrade", true)
		restart("the next start", true)
		h.options.AnySource = new(false)
		restart("with the option", false)
	})
}

func TestDamagedKey(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, hosts := newWireGuardHosts(t, c, 3)
		a, b, revoked := hosts[0], hosts[1], hosts[2]
		path := filepath.Join(a.options.Dir, keyFile)
		must(t, os.WriteFile(path, []byte("damaged"), 0o600))
		nodetest.Settle(2 * repairInterval)
		must(t, server.Client(&client.DialOptions{AccessToken: server.token}).RevokeNode(t.Context(), revoked.Name()))
		awaitPeers(t, a, b)
		nodetest.Await(t, "the revoked node has stopped", func() bool { return !revoked.Running() })

		old := a.record().WireGuard.Key
		must(t, os.Remove(path)) // as the error advises
		nodetest.Await(t, "the host has a new key", func() bool { return a.record().WireGuard.Key != old })
		awaitPeers(t, a, b)
	})
}

func TestNewHostEncryptsAfterTheTunnelIsLost(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, hosts := newWireGuardHosts(t, c, 1)
		strong, err := server.options.Cluster.Strong(t.Context(), SubnetsKeyspace)
		must(t, err)
		_, err = strong.Delete(t.Context(), tunnelKey, nil) // as the restore of an older backup does
		must(t, err)
		server.join()
		awaitPeers(t, server, hosts[0])
	})
}

func TestRefusedAgentStopsTheTunnel(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		server, hosts := newWireGuardHosts(t, c, 3)
		must(t, server.Client(&client.DialOptions{AccessToken: server.token}).RevokeNode(t.Context(), hosts[2].Name()))
		hosts = hosts[:2]
		awaitPeers(t, hosts...)
		h, dir := hosts[0], t.TempDir()
		h.kill()
		h.options.Refusal = func(node string) string { return refusal.Reason(dir, node) }
		h.runDaemon()
		expectNoTunnel := func(when string) {
			nodetest.Settle(2 * repairInterval)
			h.kernel.with(func() {
				if h.kernel.peers != nil {
					t.Errorf("%s, the host has a tunnel", when)
				}
			})
		}
		nodetest.Settle(time.Second)
		must(t, refusal.Record(dir, h.Name(), "name taken"))
		expectNoTunnel("after the refusal")
		must(t, refusal.Clear(dir))
		nodetest.Settle(2 * repairInterval)
		must(t, h.peersAre(hosts...)) // and not the revoked host

		must(t, refusal.Record(dir, h.Name(), "name taken"))
		h.powerOff()
		h.run()
		expectNoTunnel("after a reboot")
		must(t, refusal.Clear(dir))
		awaitPeers(t, hosts...)
	})
}
