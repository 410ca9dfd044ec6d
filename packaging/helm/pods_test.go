package helm_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/internal/testutil/testnet"
	"github.com/meshkv/meshkv/internal/testutil/tier"
	"github.com/meshkv/meshkv/node"
	"github.com/meshkv/meshkv/trust"
)

const (
	// serviceName is the headless Service of the servers, which is the only join address of every pod.
	serviceName = "meshkv"
	// dnsTTL is how long CoreDNS caches the addresses of a Service by default.
	dnsTTL = 30 * time.Second
)

// A release is a simulated cluster whose nodes are configured like the chart's pods.
type release struct {
	t               *testing.T
	c               *nodetest.Cluster
	servers, agents []*nodetest.Machine
	authority       string // path of the CA file
	addresses       int    // number of addresses that newAddress has allocated
	service         atomic.Pointer[[]netip.Addr]
}

// A podNetwork is the network of one pod, in which serviceName resolves to the servers.
type podNetwork struct {
	*testnet.Host
	r *release
}

func (n podNetwork) LookupNetIP(ctx context.Context, network, name string) ([]netip.Addr, error) {
	if addrs := n.r.service.Load(); name == serviceName && addrs != nil {
		return slices.Clone(*addrs), nil
	}
	return n.Host.LookupNetIP(ctx, network, name)
}

// DialTCP tries each address of a name in turn, as net.Dialer does.
func (n podNetwork) DialTCP(ctx context.Context, addr string) (conn net.Conn, err error) {
	name, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	ips, err := n.LookupNetIP(ctx, "ip", name)
	for _, ip := range ips {
		if conn, err = n.Host.DialTCP(ctx, net.JoinHostPort(ip.String(), port)); err == nil {
			break
		}
	}
	return conn, err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// install starts the servers and one or two agents, and creates the strong keyspace "locks".
func install(t *testing.T, c *nodetest.Cluster, servers int) *release {
	ca, err := trust.NewAuthority(7, time.Now())
	check(t, err)
	pem, err := ca.Encode()
	check(t, err)
	token, err := ca.JoinToken(trust.JoinToken{Kind: trust.Member}, time.Now())
	check(t, err)
	r := &release{t: t, c: c, authority: filepath.Join(t.TempDir(), "authority.pem")}
	check(t, os.WriteFile(r.authority, pem, 0o600))
	r.scaleUp(servers)
	for _, name := range []string{"worker-1", "worker-2"}[:tier.Short(1, 2)] {
		r.agents = append(r.agents, r.addPod(node.Config{Name: name, Join: []string{token.Text() + "@" + serviceName + ":7950"}}))
	}
	nodetest.AwaitReady(t, r.pods()...)
	nodetest.AwaitVoters(t, "_system", servers, r.pods()...)
	c.CreateStrong("locks", servers)
	return r
}

func (r *release) pods() []*nodetest.Machine { return slices.Concat(r.servers, r.agents) }

// scaleUp starts servers until there are n. The running ones get the new list of servers when they restart.
func (r *release) scaleUp(n int) {
	var names []string
	for i := range n {
		names = append(names, fmt.Sprint("meshkv-", i))
	}
	for _, m := range r.servers {
		m.Config.BootstrapServers = names
	}
	for _, name := range names[len(r.servers):] {
		r.servers = append(r.servers, r.addPod(node.Config{Name: name, Authority: r.authority, BootstrapServers: names, Join: []string{serviceName + ":7950"}}))
	}
	r.updateDNS()
}

func (r *release) addPod(cfg node.Config) *nodetest.Machine {
	host := r.newAddress()
	m := r.c.NewMachineOn(host, cfg)
	r.startAt(m, host)
	return m
}

func (r *release) newAddress() *testnet.Host {
	r.addresses++
	return r.c.Net.Host(fmt.Sprint("pod-", r.addresses))
}

// startAt starts a pod with its old volume at the address of host.
func (r *release) startAt(m *nodetest.Machine, host *testnet.Host) {
	m.Host, m.Config.Network, m.Config.Listen = host, podNetwork{host, r}, host.ListenTCP
	m.Start()
}

// recreate starts a stopped pod at a new address. Packets to its old address are dropped silently.
func (r *release) recreate(m *nodetest.Machine) {
	r.c.Net.Block(testnet.Route{To: m.Host.Name()})
	r.startAt(m, r.newAddress())
}

func (r *release) updateDNS() {
	var addrs []netip.Addr
	for _, m := range r.servers {
		addrs = append(addrs, m.Host.IP())
	}
	r.service.Store(&addrs)
}

// rollOut replaces one pod at a time, as the controllers do.
func (r *release) rollOut() {
	for _, m := range slices.Backward(r.pods()) {
		m.Stop()
		r.recreate(m)
		r.updateDNS()
		nodetest.AwaitReady(r.t, r.pods()...)
	}
}

// write writes a key to an eventual and a strong keyspace through each pod.
func (r *release) write(key string) {
	for _, m := range r.pods() {
		for _, keyspace := range []string{"config", "locks"} {
			ks, err := m.Node.Keyspace(r.t.Context(), keyspace)
			check(r.t, err)
			_, err = ks.Put(r.t.Context(), key+"/"+m.Config.Name, []byte("value"), nil)
			check(r.t, err)
		}
	}
	nodetest.AwaitConverged(r.t, "config", r.pods()...)
}

// awaitValues waits until every pod reads what the given pods wrote under key.
func (r *release) awaitValues(key string, writers []*nodetest.Machine) {
	for _, m := range r.pods() {
		for _, keyspace := range []string{"config", "locks"} {
			ks, err := m.Node.Keyspace(r.t.Context(), keyspace)
			check(r.t, err)
			for _, w := range writers {
				nodetest.AwaitNil(r.t, func() error {
					_, err := ks.Get(r.t.Context(), key+"/"+w.Config.Name, nil)
					return err
				})
			}
		}
	}
}

// awaitHealthy waits until every pod has no warnings, and finds the service "web" passing at its agent's address.
func (r *release) awaitHealthy() {
	for _, m := range r.pods() {
		nodetest.AwaitNil(r.t, func() error {
			if w := m.Node.Warnings(); len(w) > 0 {
				return fmt.Errorf("%s warns: %q", m.Config.Name, w)
			}
			found, err := m.Node.Services().Instances(r.t.Context(), &client.ServiceQuery{Service: "web"})
			if err != nil {
				return err
			}
			if all := found.Instances; len(all) != 1 || all[0].Status != client.CheckPassing || all[0].Host() != r.agents[0].Host.IP().String() {
				return fmt.Errorf("%s lists the instances %+v", m.Config.Name, all)
			}
			return nil
		})
	}
}

// The cluster keeps its data, voters and services when every pod gets a new address.
func TestEveryPodGetsANewAddress(t *testing.T) {
	allAtOnce := func(stop func(*nodetest.Machine)) func(*release) {
		return func(r *release) {
			for _, m := range r.pods() {
				stop(m)
			}
			for _, m := range r.pods() {
				r.recreate(m)
			}
			nodetest.Settle(dnsTTL)
			r.updateDNS()
		}
	}
	for _, tt := range []struct {
		name    string
		servers int
		change  func(*release)
	}{
		{"all pods are deleted", 3, allAtOnce((*nodetest.Machine).Stop)},
		{"all pods crash", 3, allAtOnce((*nodetest.Machine).Crash)},
		{"pods get each other's addresses", 3, func(r *release) {
			var hosts []*testnet.Host
			for _, m := range r.pods() {
				m.Crash()
				hosts = append(hosts, m.Host)
			}
			for i, m := range r.pods() {
				r.startAt(m, hosts[(i+1)%len(hosts)])
			}
			nodetest.Settle(dnsTTL)
			r.updateDNS()
		}},
		{"rolling update", 3, (*release).rollOut},
		{"upgrade from 1 to 3 servers", 1, func(r *release) { r.scaleUp(3); nodetest.AwaitReady(r.t, r.pods()...); r.rollOut() }},
		{"upgrade from 3 to 5 servers", 3, func(r *release) { r.scaleUp(5); nodetest.AwaitReady(r.t, r.pods()...); r.rollOut() }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if tt.name == "upgrade from 3 to 5 servers" {
				tier.RequireFull(t)
			}
			t.Parallel()
			nodetest.Run(t, func(t *testing.T, c *nodetest.Cluster) {
				r := install(t, c, tt.servers)
				writers := r.pods()
				r.write("before")
				check(t, r.agents[0].Node.Services().Register(t.Context(), client.Service{Name: "web", Port: 80}, nil))
				nodetest.Settle(time.Second) // eventual writes reach the disk asynchronously

				tt.change(r)
				start := time.Now()
				nodetest.AwaitReady(t, r.pods()...)
				nodetest.AwaitVoters(t, "locks", tt.servers, r.pods()...)
				t.Logf("ready %v after the last change of DNS", time.Since(start))
				r.write("after")
				r.awaitValues("before", writers)
				r.awaitValues("after", r.pods())
				r.awaitHealthy()
			})
		})
	}
}
