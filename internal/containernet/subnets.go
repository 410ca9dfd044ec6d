package containernet

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/services/subnets"
)

const (
	networkKey, poolName = subnets.NetworkKey, subnets.PoolName

	// epochRevision is below every revision of a keyspace that was restored or recovered,
	// whose revisions start at the time in microseconds, and above those of all others.
	epochRevision = 1e14
)

// ErrNoNetwork means that [Init] has not been called. It matches client.ErrNotFound.
var ErrNoNetwork = usererr.Advised(fmt.Errorf("%w: the cluster has no container network; create one with 'meshkv net init 10.42.0.0/16'", client.ErrNotFound))

// errRaced means that another host allocated the chosen subnet first.
var errRaced = errors.New("another host allocated the subnet first")

// Init creates the network. It is idempotent, and needs a quorum. Init replaces a
// network with other settings only if no host has a subnet. It fails if an application
// already uses the keys that the network needs.
//
// Unless t is nil or *t is zero, Init also selects that tunnel, which switches the hosts of an
// existing network. It then stores the tunnel that is in effect in *t.
func Init(ctx context.Context, c client.Cluster, n Network, t *Tunnel) error {
	if t == nil {
		t = &Tunnel{}
	}
	if err := cmp.Or(n.Validate(), t.Validate()); err != nil {
		return err
	}
	hosts, foreign, err := listRecords(ctx, c)
	if err != nil {
		return err
	}
	if foreign != "" {
		return fmt.Errorf("%w: the network needs the prefix %s/%s for itself, but the key %q there holds other data; move such keys elsewhere",
			client.ErrConflict, HostsKeyspace, hostPrefix, foreign)
	}
	for _, spec := range []client.KeyspaceSpec{{Name: HostsKeyspace, Mode: client.EventualMode}, {Name: SubnetsKeyspace, Mode: client.StrongMode}} {
		if err := c.CreateKeyspace(ctx, spec); err != nil {
			return fmt.Errorf("create keyspace %s: %w", spec.Name, err)
		}
	}
	inUse := func(old Network) error {
		return fmt.Errorf("%w: hosts already use the network %v (/%d subnets, VNI %d, port %d); to change it, first run 'meshkv net leave' on every host",
			client.ErrConflict, old.Range, old.SubnetBits, old.VNI, old.Port)
	}
	if i := slices.IndexFunc(hosts, func(h Host) bool { return h.Network != n }); i >= 0 {
		return inUse(hosts[i].Network)
	}
	put := client.PutOptions{IfAbsent: true}
	switch old, err := readPool(ctx, c); {
	case errors.Is(err, ErrNoNetwork):
	case err != nil:
		return err
	case old.network != n && len(old.blocks) > 0:
		return inUse(old.network)
	default:
		put = client.PutOptions{IfVersion: old.version}
	}
	strong, err := c.Strong(ctx, SubnetsKeyspace)
	if err != nil {
		return err
	}
	// The pool spans all of IPv4, and hosts request exact blocks of the range. The key is
	// thus the only definition of the network, and an interrupted Init changes nothing.
	if err := strong.Allocator(poolName).Define(ctx, 0, 1<<32-1); err != nil {
		return fmt.Errorf("create the pool of subnets: %w", err)
	}
	// The tunnel comes first, so that no waiting host joins with another one.
	if *t, err = setTunnel(ctx, c, strong, *t, hosts); err != nil {
		return err
	}
	value, err := json.Marshal(n)
	if err == nil {
		_, err = strong.Put(ctx, networkKey, value, &put)
	}
	return err
}

// A pool is a snapshot of the strong keyspace.
type pool struct {
	client.Allocator
	network Network
	tunnel  Tunnel
	version client.Version // of networkKey
	blocks  []client.Allocation
}

// readPool reads the network and its allocations. It needs a quorum.
func readPool(ctx context.Context, c client.Cluster) (*pool, error) {
	strong, err := c.Strong(ctx, SubnetsKeyspace)
	var e client.Entry
	if err == nil {
		e, err = strong.Get(ctx, networkKey, nil)
	}
	if errors.Is(err, client.ErrNotFound) && !errors.Is(err, client.ErrJoining) || errors.Is(err, client.ErrNeedsStrong) {
		return nil, ErrNoNetwork
	} else if err != nil {
		return nil, fmt.Errorf("read the network: %w", err)
	}
	p := &pool{Allocator: strong.Allocator(poolName), version: e.Version}
	if json.Unmarshal(e.Value, &p.network) != nil || p.network.Validate() != nil {
		return nil, fmt.Errorf("%s/%s does not describe a network; move the key elsewhere, and repeat 'meshkv net init'", SubnetsKeyspace, networkKey)
	}
	if p.tunnel, err = readTunnel(ctx, strong); err != nil {
		return nil, err
	}
	if p.blocks, err = p.List(ctx); err != nil {
		return nil, fmt.Errorf("list subnets: %w", err)
	}
	return p, nil
}

// choose returns the subnet that the named host should use. That is the subnet that it
// already has, if it lost its state or never saw the reply to its allocation. Otherwise
// it is the lowest subnet that is neither allocated nor announced. Announcements count
// because a pool that was restored from a backup lacks later allocations.
//
// The owners of those allocations may not have reached this host yet, and they hold exactly
// the lowest free subnets. A restored pool is therefore searched downward from its upper half.
// The start depends on the name, so that a second restore does not repeat the order.
//
// A subnet to avoid is chosen only if there is no other; the host can then still use the shared network.
func (p *pool) choose(name string, hosts []Host, restored bool, avoid func(Network, netip.Prefix) bool) (netip.Prefix, error) {
	taken := map[uint64]bool{}
	var own []uint64
	for _, h := range hosts {
		if h.Name == name && h.Network == p.network {
			own = append(own, firstOf(h.Subnet))
		} else {
			taken[firstOf(h.Subnet)] = true
		}
	}
	for _, b := range p.blocks {
		if b.Label == name {
			own = append(own, b.First)
		} else {
			taken[b.First] = true
		}
	}
	for _, first := range own {
		if !taken[first] {
			return p.network.subnetAt(first), nil
		}
	}
	var avoided netip.Prefix
	count := uint64(p.network.Capacity())
	for i := range count {
		if restored {
			i = (2*count - 1 - uint64(crc32.ChecksumIEEE([]byte(name)))%(count/2) - i) % count
		}
		subnet := p.network.subnetAt(firstOf(p.network.Range) + i*p.network.subnetSize())
		if taken[firstOf(subnet)] {
			continue
		} else if !avoid(p.network, subnet) {
			return subnet, nil
		}
		avoided = cmp.Or(avoided, subnet)
	}
	if avoided.IsValid() {
		return avoided, nil
	}
	return netip.Prefix{}, fmt.Errorf("%w: all %d subnets of %v are in use; 'meshkv force-leave NAME' frees those of hosts that are gone. "+
		"For more hosts, run 'meshkv net leave' on every host, and then 'meshkv net init' with a larger range or more --subnet-bits",
		client.ErrPoolExhausted, p.network.Capacity(), p.network.Range)
}

// claim makes sure that h.Subnet is allocated to h, and returns the allocation token.
// h.Token is the token of an earlier allocation, or 0. If another host has a newer
// allocation, the error is an *evictedError.
func (p *pool) claim(ctx context.Context, h Host) (uint64, error) {
	first := firstOf(h.Subnet)
	if i := slices.IndexFunc(p.blocks, func(b client.Allocation) bool { return b.First == first }); i >= 0 {
		b := p.blocks[i]
		switch {
		case b.Label == h.Name:
			return max(h.Token, uint64(b.Token)), nil
		case uint64(b.Token) > h.Token:
			return 0, evictedBy(h, Host{Name: b.Label, Subnet: h.Subnet})
		}
		// A restore has brought back the allocation of an earlier owner.
		if err := p.free(ctx, b); err != nil {
			return 0, err
		}
	}
	b, err := p.Allocate(ctx, &client.AllocateOptions{At: first, Exact: true, Size: p.network.subnetSize(), Label: h.Name})
	if errors.Is(err, client.ErrPoolExhausted) {
		return 0, errRaced
	} else if err != nil {
		return 0, fmt.Errorf("allocate %v: %w", h.Subnet, err)
	}
	return max(h.Token, uint64(b.Token)), nil
}

// free frees a block, unless it has been freed since the snapshot.
func (p *pool) free(ctx context.Context, b client.Allocation) error {
	if err := p.Free(ctx, b.First, b.Token); err != nil && !errors.Is(err, client.ErrNotHeld) {
		return fmt.Errorf("free %v: %w", p.network.subnetAt(b.First), err)
	}
	return nil
}
