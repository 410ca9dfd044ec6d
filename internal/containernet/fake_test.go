package containernet

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/wait"
	"github.com/meshkv/meshkv/internal/containernet/vxlan"
	"github.com/meshkv/meshkv/internal/containernet/wireguard"
	"github.com/meshkv/meshkv/internal/testutil/nodetest"
	"github.com/meshkv/meshkv/node/api"
)

var testNetwork = Network{Range: netip.MustParsePrefix("10.42.0.0/16"), SubnetBits: 24, VNI: DefaultVNI, Port: DefaultPort}

// A fakeKernel keeps the tunnel's tables in memory.
type fakeKernel struct {
	mu      sync.Mutex // protects the fields below
	addr    netip.Addr
	locked  bool
	uses    []Use
	delay   time.Duration                     // of Configure
	tunnel  *vxlan.Tables                     // nil without a VXLAN device
	sources []netip.Addr                      // from which VXLAN is accepted
	dropped int                               // routes that Apply has deleted
	peers   map[wireguard.Key]*wireguard.Peer // nil without a WireGuard device
}

func (k *fakeKernel) with(f func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	f()
}

func (k *fakeKernel) Lock(string) (unlock func(), err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.locked {
		return nil, ErrLocked
	}
	k.locked = true
	return func() { k.with(func() { k.locked = false }) }, nil
}

func (k *fakeKernel) Underlay(string, bool) (i Interface, err error) {
	k.with(func() { i = Interface{Name: "eth0", Addr: netip.PrefixFrom(k.addr, 24), MTU: 1500} })
	return i, nil
}

func (k *fakeKernel) Admit(_ context.Context, _ Host, sources []netip.Addr) error {
	k.with(func() { k.sources = sources })
	return nil
}

func (k *fakeKernel) Uses() (uses []Use, err error) {
	k.with(func() { uses = slices.Clone(k.uses) })
	return uses, nil
}

func (k *fakeKernel) CheckRange(netip.Prefix) error      { return nil }
func (k *fakeKernel) Remove(context.Context, Host) error { return k.RemoveTunnel() }

func (k *fakeKernel) RemoveTunnel() error {
	k.with(func() { k.tunnel, k.peers = nil, nil })
	return nil
}

func (k *fakeKernel) Configure(_ context.Context, h Host, switching bool) ([]string, error) {
	var delay time.Duration
	k.with(func() {
		delay = k.delay
		switch {
		case h.WireGuard == nil && k.tunnel == nil:
			k.tunnel = new(vxlan.NewTables())
		case h.WireGuard != nil && k.peers == nil:
			k.peers = map[wireguard.Key]*wireguard.Peer{}
		case h.WireGuard != nil && !switching:
			k.tunnel = nil
		}
	})
	time.Sleep(delay)
	return nil, nil
}

var errNoTunnel = errors.New("no tunnel")

func (k *fakeKernel) Tables() (vxlan.Tables, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.tunnel == nil {
		return vxlan.Tables{}, errNoTunnel
	}
	return vxlan.Tables{Forwards: maps.Clone(k.tunnel.Forwards), Neighbors: maps.Clone(k.tunnel.Neighbors), Routes: maps.Clone(k.tunnel.Routes)}, nil
}

func (k *fakeKernel) Apply(c vxlan.Changes) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	t := k.tunnel
	if t == nil {
		return errNoTunnel
	}
	for _, f := range c.SetForward {
		t.Forwards[f] = true
	}
	for _, n := range c.SetNeighbor {
		t.Neighbors[n.IP] = n.MAC
	}
	for _, r := range c.SetRoute {
		maps.DeleteFunc(t.Routes, func(old vxlan.Route, _ bool) bool { return old.Subnet == r.Subnet })
		t.Routes[r] = true
	}
	maps.DeleteFunc(t.Forwards, func(f vxlan.Forward, _ bool) bool { return slices.Contains(c.DropForward, f) })
	maps.DeleteFunc(t.Neighbors, func(ip netip.Addr, mac vxlan.MAC) bool {
		return slices.Contains(c.DropNeighbor, vxlan.Neighbor{IP: ip, MAC: mac})
	})
	maps.DeleteFunc(t.Routes, func(r vxlan.Route, _ bool) bool { return slices.Contains(c.DropRoute, r) })
	k.dropped += len(c.DropRoute)
	return nil
}

// A fakeRuntime has the containers that a test sets.
type fakeRuntime struct {
	events, kernelEvents chan struct{}

	mu          sync.Mutex // protects the fields below
	exists      bool
	containers  []Container
	networks    map[string]netip.Prefix // the named ones
	isolated    []Segment               // the rules in the kernel
	down        bool                    // it does not answer, although its containers may run
	inventory   Inventory
	role        SwarmRole
	repairs     int // calls of Isolate
	quarantined []netip.Addr
	closeErr    error // of CloseInternal
	names       NetworkNames
}

func (r *fakeRuntime) with(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *fakeRuntime) set(containers ...Container) {
	r.with(func() { r.containers = containers })
	wait.Notify(r.events)
}

func (r *fakeRuntime) Spec() RuntimeSpec { return RuntimeSpec{Kind: Docker} }

func (r *fakeRuntime) Inspect(_ context.Context, _ Host, s Segment) (exists bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return false, errors.New("the runtime is down")
	}
	return s.Shared() && r.exists || r.networks[s.Name].IsValid(), nil
}

func (r *fakeRuntime) Attachments(Host) (attached []Attachment, complete bool, err error) {
	r.with(func() {
		for _, c := range r.containers {
			attached = append(attached, Attachment{Addr: c.Addr})
		}
	})
	return attached, true, nil
}

func (r *fakeRuntime) AllowsOnlyPort53(context.Context) bool { return false }
func (r *fakeRuntime) AddRoutes(Host, Attachment) error      { return nil }
func (r *fakeRuntime) HoldDNS(Host) (func() error, error)    { return func() error { return nil }, nil }

func (r *fakeRuntime) Isolate(_ context.Context, h Host) ([]string, error) {
	r.with(func() { r.isolated, r.quarantined, r.repairs = h.NamedSegments(), h.Quarantined, r.repairs+1 })
	return nil, nil
}

func (r *fakeRuntime) Create(_ context.Context, _ Host, s Segment) error {
	r.with(func() {
		if s.Shared() {
			r.exists = true
		} else {
			r.networks[s.Name] = s.Subnet
			r.inventory.Own = append(slices.Clip(r.inventory.Own), OwnNetwork{rand.Text(), s.Name, s.Subnet})
		}
	})
	return nil
}

func (r *fakeRuntime) Remove(_ context.Context, name string) error {
	r.with(func() {
		r.exists = r.exists && name != NetworkName
		delete(r.networks, name)
		r.inventory.Own = slices.DeleteFunc(slices.Clone(r.inventory.Own), func(n OwnNetwork) bool { return n.Name == name })
	})
	return nil
}

func (r *fakeRuntime) CloseInternal(Host) (changed bool, err error) {
	r.with(func() { err = r.closeErr })
	return false, err
}

func (r *fakeRuntime) CheckInternal() (err error) {
	r.with(func() { err = r.closeErr })
	return err
}

func (r *fakeRuntime) Names(context.Context, []Segment) (names NetworkNames, err error) {
	r.with(func() { names = r.names })
	return names, nil
}

func (r *fakeRuntime) RepairGateways(context.Context, Host) error { return nil }

func (r *fakeRuntime) InternalSubnets(context.Context) ([]netip.Prefix, error) { return nil, nil }

func (r *fakeRuntime) Containers(context.Context, Host) (containers []Container, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.down {
		return nil, errors.New("the runtime is down")
	}
	return slices.Clone(r.containers), nil
}

func (r *fakeRuntime) Inventory(context.Context) (v Inventory, err error) {
	r.with(func() { v = r.inventory })
	return v, nil
}

func (r *fakeRuntime) SwarmRole(context.Context) (role SwarmRole, err error) {
	r.with(func() { role = r.role })
	return role, nil
}

func (r *fakeRuntime) Reconnect(_ context.Context, c StoppedContainer) error {
	r.with(func() {
		c.NetworkID = ""
		r.inventory.Stopped = slices.Clone(r.inventory.Stopped)
		r.inventory.Stopped[slices.IndexFunc(r.inventory.Stopped, func(s StoppedContainer) bool { return s.Name == c.Name })] = c
	})
	return nil
}

func (r *fakeRuntime) Watch(ctx context.Context, changed func()) error {
	return relayEvents(ctx, r.events, changed)
}

func (r *fakeRuntime) WatchKernel(ctx context.Context, changed func()) error {
	return relayEvents(ctx, r.kernelEvents, changed)
}

func relayEvents(ctx context.Context, events <-chan struct{}, changed func()) error {
	for {
		changed()
		select {
		case <-events:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// A testHost is a machine with a real agent and a daemon, in virtual time.
type testHost struct {
	*nodetest.Machine
	t       *testing.T
	kernel  *fakeKernel
	runtime *fakeRuntime
	options Options
	token   string                     // for the agent, in a secured cluster
	socket  atomic.Pointer[api.Server] // the agent's Unix socket

	cancel context.CancelFunc
	done   chan struct{} // closed when the daemon has returned err
	err    error
}

func newHost(t *testing.T, m *nodetest.Machine, number int, token string) *testHost {
	h := &testHost{
		Machine: m, t: t, token: token, cancel: func() {}, done: make(chan struct{}),
		kernel:  &fakeKernel{addr: netip.AddrFrom4([4]byte{192, 0, 2, byte(number)})},
		runtime: &fakeRuntime{kernelEvents: make(chan struct{}, 1), events: make(chan struct{}, 1), networks: map[string]netip.Prefix{}},
	}
	close(h.done)
	h.options = Options{
		Kernel: h.kernel, Runtime: h.runtime, Bridge: h.runtime, Dir: t.TempDir(), Logger: slog.New(slog.NewTextHandler(t.Output(), nil)).With("host", m.Name()),
		Underlay: "eth0", WireGuard: fakeWireGuard{h.kernel}, Agent: h,
		Connect:  func(context.Context) error { return nil },
		Ready:    func(Host) {},
		Refusal:  func(string) string { return "" },
		ServeDNS: func(ctx context.Context, _ Host, _ *Askers, _ func()) error { <-ctx.Done(); return nil },
	}
	h.connect(m)
	t.Cleanup(h.kill)
	return h
}

// connect makes m the host's agent.
func (h *testHost) connect(m *nodetest.Machine) {
	c := m.Client(&client.DialOptions{AccessToken: h.token})
	h.Machine, h.options.Cluster, h.options.Catalog, h.options.Hold = m, c, c.Services(), c.Hold
	h.openSocket()
}

func (h *testHost) openSocket() {
	h.socket.Store(h.Node.API().For(api.Visit{Local: &net.UnixAddr{Net: "unix"}}))
}

// Start starts the agent.
func (h *testHost) Start() {
	h.Machine.Start()
	h.openSocket()
}

func (h *testHost) Call(ctx context.Context, c *client.Call) (client.Reply, error) {
	return h.socket.Load().Call(ctx, c)
}
func (h *testHost) Watch(ctx context.Context, c *client.Call) (client.Watch, error) {
	return h.socket.Load().Watch(ctx, c)
}

// newHosts forms a cluster with a network. No daemon runs yet.
func newHosts(t *testing.T, c *nodetest.Cluster, shape nodetest.Shape) (hosts []*testHost) {
	machines, token := c.Form(shape), ""
	if shape.Secured {
		token = machines[0].AdminToken()
	}
	for i, m := range machines {
		hosts = append(hosts, newHost(t, m, i+1, token))
	}
	must(t, Init(t.Context(), hosts[0].Node, testNetwork, nil))
	nodetest.AwaitVoters(t, SubnetsKeyspace, shape.Servers, hosts[0].Machine)
	return hosts
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run starts the agent and the daemon, unless they are running.
func (h *testHost) run() {
	if !h.Running() {
		h.Start()
	}
	h.runDaemon()
}

func (h *testHost) runDaemon() {
	if !wait.Closed(h.done) {
		return
	}
	var ctx context.Context
	ctx, h.cancel = context.WithCancel(h.t.Context())
	h.done = make(chan struct{})
	go func() {
		defer close(h.done)
		h.err = Run(ctx, h.options)
	}()
}

// join runs the host, and waits until it has a subnet.
func (h *testHost) join() netip.Prefix {
	h.t.Helper()
	h.run()
	nodetest.Await(h.t, h.Name()+" has a subnet", func() bool { return h.subnet().IsValid() })
	return h.subnet()
}

// kill stops the daemon wherever it is. The daemon does nothing when it is stopped, so
// this equals kill -9.
func (h *testHost) kill() {
	h.cancel()
	<-h.done
}

// powerOff stops the daemon and the agent, and clears the kernel.
func (h *testHost) powerOff() {
	h.kill()
	if h.Running() {
		h.Crash()
	}
	h.kernel.RemoveTunnel()
}

func (h *testHost) leave() error {
	ctx, cancel := context.WithTimeout(h.t.Context(), 3*time.Second)
	defer cancel()
	_, err := Leave(ctx, h.options)
	return err
}

// subnet returns the subnet on the host's disk, if any.
func (h *testHost) subnet() netip.Prefix {
	s, _ := LoadState(h.options.Dir)
	return s.Host.Subnet
}

// expectEvicted waits until the daemon has stopped because it lost its subnet.
func (h *testHost) expectEvicted() {
	h.t.Helper()
	nodetest.Await(h.t, h.Name()+" has stopped", func() bool { return wait.Closed(h.done) })
	if _, err := h.kernel.Tables(); !errors.Is(h.err, ErrEvicted) || err != errNoTunnel {
		h.t.Fatalf("%s stopped with %v, and reading its tunnel gives %v; want ErrEvicted and no tunnel", h.Name(), h.err, err)
	}
}

// routesTo checks that the host's kernel has exactly the entries for the other hosts. The
// expectation comes from their disks, and not from the store.
func (h *testHost) routesTo(hosts ...*testHost) error {
	want := vxlan.NewTables()
	for _, other := range hosts {
		if subnet, mac := other.subnet(), vxlan.DeriveMAC(other.Name()); other != h {
			want.Forwards[vxlan.Forward{MAC: mac, VTEP: other.kernel.addr}] = true
			want.Neighbors[subnet.Addr()] = mac
			want.Routes[vxlan.Route{Subnet: subnet, Via: subnet.Addr()}] = true
		}
	}
	have, err := h.kernel.Tables()
	if diff := vxlan.Diff(want, have); err != nil || diff.Len() > 0 {
		return fmt.Errorf("the kernel of %s needs %+v (%v)", h.Name(), diff, err)
	}
	return nil
}

// awaitAgreement waits until the network consists of exactly these hosts, according to
// every kernel, the records at every agent, and the pool.
func awaitAgreement(t *testing.T, hosts ...*testHost) {
	t.Helper()
	nodetest.AwaitNil(t, func() error {
		want := map[netip.Prefix]string{}
		for _, h := range hosts {
			if err := h.routesTo(hosts...); err != nil {
				return err
			}
			want[h.subnet()] = h.Name()
		}
		for _, h := range hosts {
			records, err := Hosts(t.Context(), h.options.Cluster)
			if err != nil || len(records) != len(hosts) || slices.ContainsFunc(records, func(r Host) bool { return want[r.Subnet] != r.Name || len(r.Problems) > 0 }) {
				return fmt.Errorf("%s has the records %+v (%v), want %v", h.Name(), records, err, want)
			}
		}
		got, err := allocations(t, hosts[0].options.Cluster)
		if err != nil || !maps.Equal(got, want) {
			return fmt.Errorf("the pool has %v (%v), want %v", got, err, want)
		}
		return nil
	})
}

func allocations(t *testing.T, c client.Cluster) (map[netip.Prefix]string, error) {
	p, err := readPool(t.Context(), c)
	if err != nil {
		return nil, err
	}
	owners := map[netip.Prefix]string{}
	for _, b := range p.blocks {
		owners[p.network.subnetAt(b.First)] = b.Label
	}
	return owners, nil
}
