package containernet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/services/subnets"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
)

// remove frees the subnet of a host, even if it is alive.
func remove(ctx context.Context, c client.Cluster, name string) error {
	_, err := subnets.Release(ctx, c, name)
	return err
}

func TestRandomSteps(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		random := rand.New(rand.NewPCG(tier.Seed(t), 0))
		hosts := newHosts(t, c, nodetest.Shape{Servers: 3, Agents: 7})
		steps := []string{"join", "join", "join", "join", "leave", "leave", "kill daemon", "kill agent", "reboot", "partition", "heal", "heal"}
		counts := map[string]int{}
		for range 200 {
			h, step := hosts[random.IntN(len(hosts))], steps[random.IntN(len(steps))]
			t.Log(step, h.Name())
			switch step {
			case "join":
				h.run()
			case "leave":
				if h.leave() != nil {
					step = "refused leave"
				}
			case "kill daemon":
				h.kill()
			case "kill agent":
				if h.Running() {
					h.Crash()
				}
			case "reboot":
				before := h.subnet()
				h.powerOff()
				h.run()
				if nodetest.Settle(time.Millisecond); before.IsValid() && h.subnet() != before {
					t.Fatalf("a reboot changed the subnet of %s from %v to %v", h.Name(), before, h.subnet())
				}
			case "partition":
				var side []string
				for _, i := range random.Perm(len(hosts))[:1+random.IntN(len(hosts)/2)] {
					side = append(side, hosts[i].Name())
				}
				c.Net.Partition(side)
			case "heal":
				c.Net.Heal()
			}
			counts[step]++
			// Short pauses interrupt the daemon's calls, and long ones let failures be detected.
			nodetest.Settle([]time.Duration{300 * time.Microsecond, 2 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second}[random.IntN(4)])
			owners := map[netip.Prefix]string{}
			for _, h := range hosts {
				// A host whose leave was interrupted has stopped using its subnet.
				if subnet := h.subnet(); subnet.IsValid() && !leaving(h.options.Dir) {
					if other, taken := owners[subnet]; taken {
						t.Fatalf("%s and %s both have %v", h.Name(), other, subnet)
					}
					owners[subnet] = h.Name()
				}
			}
		}
		if t.Log(counts); counts["leave"] == 0 {
			t.Error("no host has left")
		}
		c.Net.Heal()
		for _, h := range hosts {
			h.run()
		}
		for _, h := range hosts {
			if leaving(h.options.Dir) {
				nodetest.AwaitNil(t, h.leave)
			}
			h.join()
		}
		awaitAgreement(t, hosts...)
	})
}

// awaitName waits until the catalog at h resolves the name to exactly these addresses.
func (h *testHost) awaitName(name string, want ...netip.Addr) {
	h.t.Helper()
	nodetest.AwaitNil(h.t, func() error {
		result, err := h.options.Catalog.Instances(h.t.Context(), &client.ServiceQuery{Service: name})
		if err != nil || !slices.EqualFunc(result.Instances, want, func(i client.ServiceInstance, ip netip.Addr) bool { return i.Host() == ip.String() }) {
			return fmt.Errorf("%s at %s is %+v (%v), want %v", name, h.Name(), result.Instances, err, want)
		}
		return nil
	})
}

func TestOnlyJoiningAndLeavingNeedAQuorum(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 3})
		server, a, b, late := hosts[0], hosts[1], hosts[2], hosts[3]
		subnet := a.join()
		b.join()
		awaitAgreement(t, a, b)
		nodetest.Settle(time.Second) // the agents write the records to disk

		server.Crash()
		late.run()
		b.Crash()
		b.kill()
		b.run()
		a.powerOff()
		a.run()
		web := Container{Name: "web", Addr: subnet.Addr().Next().Next()}
		a.runtime.set(web)
		b.awaitName("web", web.Addr)
		a.runtime.set()
		b.awaitName("web")
		if err := a.leave(); err == nil || leaving(a.options.Dir) {
			t.Errorf("leave without a quorum = %v, want an error and no change", err)
		}
		nodetest.Settle(30 * time.Second)
		must(t, errors.Join(a.routesTo(b), b.routesTo(a)))
		if a.subnet() != subnet || late.subnet().IsValid() || b.kernel.dropped > 0 {
			t.Errorf("got the subnets %v and %v, and %d dropped routes; want %v, none and 0", a.subnet(), late.subnet(), b.kernel.dropped, subnet)
		}

		server.Start()
		late.join()
		awaitAgreement(t, a, b, late)
		a.runtime.set(web)
		if err := a.leave(); !errors.Is(err, client.ErrConflict) {
			t.Errorf("leave with a container = %v, want ErrConflict", err)
		}
		a.runtime.set()
		must(t, a.leave())
		awaitAgreement(t, b, late)
		if !wait.Closed(a.done) || a.err != nil || a.runtime.exists || a.kernel.tunnel != nil {
			t.Errorf("after leave, the daemon returned %v, and left the network (%v) or the tunnel (%v)", a.err, a.runtime.exists, a.kernel.tunnel)
		}
	})
}

// Neither reaping nor a node's departure frees a subnet, and a host that lost its state
// gets the same subnet again.
func TestSubnetOutlivesMembership(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2, Configure: func(cfg *node.Config) {
			cfg.ReapAfter, cfg.LeaveOnStop = 10*time.Second, cfg.Name == "a2"
		}})
		server, reaped, left := hosts[0], hosts[1], hosts[2]
		subnet := reaped.join()
		left.join()
		awaitAgreement(t, reaped, left)
		nodetest.AwaitConverged(t, HostsKeyspace, c.Machines()...)
		reaped.powerOff()
		left.kill()
		left.Stop()
		nodetest.Await(t, "both members are reaped", func() bool {
			members, _ := server.Node.Members(t.Context())
			return len(members) == 1
		})
		server.join()
		nodetest.AwaitNil(t, func() error { return server.routesTo(hosts...) })
		if r, err := Examine(t.Context(), ExamineOptions{Cluster: server.Node}); err != nil || len(r.Problems) != 2 || !strings.HasSuffix(r.Problems[0].Fix, "force-leave a1") {
			t.Errorf("got the problems %+v (%v), want one for each host that is gone", r.Problems, err)
		}

		must(t, remove(t.Context(), server.Node, "a2"))
		must(t, os.Remove(filepath.Join(reaped.options.Dir, stateFile)))
		if got := reaped.join(); got != subnet {
			t.Errorf("got %v after losing the state, want %v", got, subnet)
		}
		awaitAgreement(t, server, reaped)
	})
}

func TestDisposableHostVanishes(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2, Configure: func(cfg *node.Config) { cfg.Disposable = !cfg.Server }})
		server, away, next := hosts[0], hosts[1], hosts[2]
		server.join()
		subnet := away.join()
		awaitAgreement(t, server, away)

		c.Net.Isolate(away.Name())
		nodetest.Settle(time.Minute)
		if r, err := Examine(t.Context(), ExamineOptions{Cluster: server.Node}); err != nil || len(r.Hosts) != 2 || len(r.Problems) > 0 {
			t.Errorf("got %+v and %v, want two hosts and no problem", r, err)
		}
		nodetest.Settle(11 * time.Minute)
		if got := next.join(); got != subnet {
			t.Errorf("the next host got %v, want the freed %v", got, subnet)
		}
		c.Net.Heal()
		away.expectEvicted()
	})
}

func TestForceLeave(t *testing.T) {
	for _, givenAway := range []bool{false, true} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
			server, away, next := hosts[0], hosts[1], hosts[2]
			server.join()
			subnet := away.join()
			away.runtime.set(Container{Name: "web", Addr: subnet.Addr().Next().Next()})
			server.awaitName("web", subnet.Addr().Next().Next())
			awaitAgreement(t, server, away)

			c.Net.Isolate(away.Name())
			nodetest.AwaitNil(t, func() error { return server.Node.ForceLeave(t.Context(), away.Name()) })
			awaitAgreement(t, server) // although the node is embedded
			if !givenAway {
				c.Net.Heal()
				awaitAgreement(t, server, away)
				return
			}

			if got := next.join(); got != subnet {
				t.Fatalf("the next host got %v, want the freed %v", got, subnet)
			}
			c.Net.Heal()
			away.expectEvicted()
			awaitAgreement(t, server, next)
			server.awaitName("web")
			away.run()
			if away.expectEvicted(); !strings.Contains(away.err.Error(), "now belongs to a2") {
				t.Errorf("the error does not say why: %v", away.err)
			}
			away.runtime.set()
			nodetest.AwaitNil(t, away.leave) // its agent may still be reconnecting
			away.join()
			awaitAgreement(t, hosts...)
		})
	}
}

// The only host dies between allocating and announcing its subnet.
func TestUnannouncedHostOwnsSubnet(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		for _, h := range hosts {
			nodetest.AwaitNil(t, func() error {
				_, err := Allocate(t.Context(), hosts[0].options.Cluster, h.kernel.CheckRange, &Host{Name: "dead"})
				return err
			})
			nodetest.Settle(time.Second)
			if owned, err := subnets.Release(t.Context(), h.options.Cluster, "dead"); err != nil || !owned {
				t.Errorf("Release at %s = %v, %v; want true", h.Name(), owned, err)
			}
		}
	})
}

// A host whose subnet is freed by mistake, while it runs, reclaims the subnet before
// another host can receive it.
func TestLiveHostReclaimsSubnet(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 1})
		server, agent := hosts[0], hosts[1]
		subnet := server.join()
		awaitAgreement(t, server)
		nodetest.Settle(time.Second)
		must(t, remove(t.Context(), agent.Node, server.Name()))
		nodetest.Settle(confirmInterval / 4)
		if got, err := allocations(t, server.Node); got[subnet] != server.Name() {
			t.Errorf("the pool has %v (%v), want %v for %s", got, err, subnet, server.Name())
		}
	})
}

// The backup lacks one subnet, and assigns another to a host that has left since. After
// the pool has been lost and restored, both stay with the hosts that announce them.
func TestRestore(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 4})
		server, former, next, later, fresh := hosts[0], hosts[1], hosts[2], hosts[3], hosts[4]
		former.join()
		awaitAgreement(t, former)
		var backup bytes.Buffer
		_, err := server.Node.Backup(t.Context(), &backup, nil)
		must(t, err)
		must(t, former.leave())
		next.join()
		later.join()
		awaitAgreement(t, next, later)
		subnets := []netip.Prefix{next.subnet(), later.subnet()}

		later.kill() // so that only its record protects its subnet
		must(t, server.Node.RemoveKeyspace(t.Context(), SubnetsKeyspace))
		_, err = server.Node.Restore(t.Context(), &backup, &node.RestoreOptions{Wins: node.WinsBackup})
		must(t, err)
		if got := fresh.join(); slices.Contains(subnets, got) {
			t.Fatalf("a new host got %v, which a live host announces", got)
		}
		later.run()
		nodetest.Settle(confirmInterval)
		must(t, remove(t.Context(), server.Node, former.Name())) // the restore has brought back its record
		awaitAgreement(t, next, later, fresh)
		if got := []netip.Prefix{next.subnet(), later.subnet()}; !slices.Equal(got, subnets) {
			t.Errorf("the subnets changed from %v to %v", subnets, got)
		}
	})
}

// A host that joined after the backup has not reached the restored cluster when a new host joins.
func TestRestoreSparesAnAbsentHost(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		server, absent, fresh := hosts[0], hosts[1], hosts[2]
		var backup bytes.Buffer
		_, err := server.Node.Backup(t.Context(), &backup, nil)
		must(t, err)
		absent.join()
		awaitAgreement(t, absent)
		c.Net.Isolate(absent.Name())
		must(t, withdrawOwn(t.Context(), server.Node, absent.record()))
		must(t, server.Node.RemoveKeyspace(t.Context(), SubnetsKeyspace))
		_, err = server.Node.Restore(t.Context(), &backup, &node.RestoreOptions{Wins: node.WinsBackup})
		must(t, err)
		if got := fresh.join(); got == absent.subnet() {
			t.Fatalf("a new host got %v, which the absent host uses", got)
		}
		c.Net.Heal()
		awaitAgreement(t, absent, fresh)
	})
}

// A status command that tests the lock must not keep the daemon from starting, but a
// second daemon must.
func TestOneDaemonPerHost(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		h := newHosts(t, c, nodetest.Shape{Servers: 1})[0]
		unlock, err := h.kernel.Lock("")
		must(t, err)
		time.AfterFunc(10*time.Millisecond, unlock)
		h.join()
		if err := Run(t.Context(), h.options); !errors.Is(err, ErrLocked) {
			t.Errorf("a second daemon returned %v, want ErrLocked", err)
		}
	})
}

func TestInit(t *testing.T) {
	nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
		hosts := newHosts(t, c, nodetest.Shape{Servers: 1, Agents: 2})
		small := testNetwork
		small.Range = netip.MustParsePrefix("10.7.0.0/23")
		must(t, Init(t.Context(), hosts[1].options.Cluster, small, nil))
		hosts[0].run()
		hosts[1].run()
		awaitAgreement(t, hosts[:2]...)
		must(t, Init(t.Context(), hosts[1].options.Cluster, small, nil))
		if err := Init(t.Context(), hosts[1].options.Cluster, testNetwork, nil); !errors.Is(err, client.ErrConflict) {
			t.Errorf("changing a network that is in use = %v, want ErrConflict", err)
		}
		hosts[2].run()
		if <-hosts[2].done; !errors.Is(hosts[2].err, client.ErrPoolExhausted) {
			t.Errorf("the third of two hosts stopped with %v, want ErrPoolExhausted", hosts[2].err)
		}
	})
}

// Init refuses to take over the data of an application that uses the same names.
func TestInitKeepsApplicationData(t *testing.T) {
	for _, test := range []struct {
		keyspace, mode, key string
		refused             bool
	}{
		{HostsKeyspace, client.EventualMode, "hosts/s1", true},
		{HostsKeyspace, client.EventualMode, "endpoints/a", false},
		{HostsKeyspace, client.StrongMode, "a", true},
		{SubnetsKeyspace, client.EventualMode, "a", true},
		{SubnetsKeyspace, client.StrongMode, networkKey, true},
	} {
		nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
			ctx, n := t.Context(), c.Form(nodetest.Shape{Servers: 1})[0].Node
			must(t, n.CreateKeyspace(ctx, client.KeyspaceSpec{Name: test.keyspace, Mode: test.mode}))
			ks, err := n.Keyspace(ctx, test.keyspace)
			must(t, err)
			_, err = ks.Put(ctx, test.key, []byte("mine"), nil)
			must(t, err)
			if err := Init(ctx, n, testNetwork, nil); (err != nil) != test.refused {
				t.Errorf("%+v: Init = %v", test, err)
			}
			if e, err := ks.Get(ctx, test.key, nil); string(e.Value) != "mine" {
				t.Errorf("%+v: the key holds %q (%v)", test, e.Value, err)
			}
		})
	}
}

func TestNetworkValidate(t *testing.T) {
	for text, want := range map[string]string{
		"10.42.0.0/16": "", "100.64.0.0/10": "", "10.42.0.1/16": "use 10.42.0.0/16", "10.42.0.0/24": "larger range", "fd00::/8": "IPv6",
		"::ffff:10.0.0.0/104": "IPv6", "0.0.0.0/0": "too large", "127.0.0.0/16": "reserved", "224.1.0.0/16": "reserved",
	} {
		n := testNetwork
		n.Range = netip.MustParsePrefix(text)
		if err := n.Validate(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}
